package linktest

import (
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const size = 1 << 20

func serveZeros(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, size)) }

func get(l *Link) error {
	resp, err := l.Client().Get(URL)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

func TestDurationOfFourDownloads(t *testing.T) {
	for name, c := range map[string]struct {
		link    Options
		seconds float64 // in virtual time
	}{
		"no limit":             {Options{}, 0},
		"shared":               {Options{Rate: size}, 4},
		"limit per connection": {Options{ConnectionRate: size}, 1},
		"both limits":          {Options{Rate: 2 * size, ConnectionRate: size}, 2},
		"delay":                {Options{RoundTrip: time.Second}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := Serve(t, c.link, http.HandlerFunc(serveZeros))
				began := time.Now()
				var clients sync.WaitGroup
				for range 4 {
					clients.Go(func() { assert.NoError(t, get(l)) })
				}
				clients.Wait()
				require.InDelta(t, c.seconds, time.Since(began).Seconds(), 0.05)
				require.InEpsilon(t, 4*size, l.Bytes(), 0.01)
			})
		})
	}
}

func TestBreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Serve(t, Options{BreakEvery: size * 3 / 2, Downtime: time.Second}, http.HandlerFunc(serveZeros))
		require.NoError(t, get(l))
		require.Error(t, get(l))
		require.ErrorIs(t, get(l), errDown)
		time.Sleep(time.Second)
		require.NoError(t, get(l))
		require.EqualValues(t, 1, l.Breaks())
	})
}
