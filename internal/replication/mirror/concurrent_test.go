package mirror_test

import (
	"bytes"
	"log/slog"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// holdRequests makes upstream's requests of one method wait until release is called.
func (o *origin) holdRequests(method string) (release func()) {
	released := make(chan struct{})
	o.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == method {
			<-released
		}
		return false
	})
	return func() { close(released) }
}

// Two members of a cluster fetch a new tag at the same time. The slower one finds the tag already
// stored, and has nothing to warn about.
func TestConcurrentFirstPullsLogNoWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, opt := virtualOrigin(t)
		d, _ := o.image(t, "app:v1", []byte("layer"))
		store, _ := newStore(t, images.Options{})
		var log bytes.Buffer
		opt.Name = "upstream.example"
		opt.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		release := o.holdRequests(http.MethodGet)
		var members sync.WaitGroup
		for range 2 {
			m, err := mirror.New(store, opt)
			require.NoError(t, err)
			members.Go(func() {
				defer m.Close()
				got, err := m.Tagged(t.Context(), "app", "v1")
				if assert.NoError(t, err) {
					assert.Equal(t, d, got.Digest)
				}
			})
		}
		synctest.Wait()
		release()
		members.Wait()
		require.NotContains(t, log.String(), "cannot store")
	})
}

// Clients that wait for one layer cause no further requests, whether they arrive before upstream
// has reported the layer's size, or during the download.
func TestWaitingClientsSendNothingUpstream(t *testing.T) {
	t.Parallel()
	for _, isHeaderLate := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o, m := virtualProxy(t)
			layer := imagestest.Random(2<<20, 1)
			blob := "app/blobs/" + o.blob(t, "app", layer).Digest.String()
			ready := make(chan struct{})
			o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
				if isHeaderLate {
					<-ready
				}
				return sendsLate(w, r, layer, ready)
			})
			var clients sync.WaitGroup
			for range 10 {
				clients.Go(func() { assert.True(t, bytes.Equal(layer, m.do("GET", blob).body)) })
				synctest.Wait()
			}
			close(ready)
			clients.Wait()
			require.Equal(t, []string{"GET " + blob}, o.takeRequests())
		})
	}
}

// A partial pull waits for the download, instead of passing each of its ranges on to upstream.
func TestPartialPullSendsNoRangesUpstream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, m := virtualProxy(t)
		layer := imagestest.Random(10<<20, 1)
		blob := "app/blobs/" + o.blob(t, "app", layer).Digest.String()
		a := m.do("GET", blob, "Range", "bytes=9000000-9000099,9100000-9100099,-100")
		require.NoError(t, a.err)
		for _, start := range []int{9_000_000, 9_100_000, len(layer) - 100} {
			require.True(t, bytes.Contains(a.body, layer[start:start+100]))
		}
		require.Equal(t, []string{"GET " + blob}, o.takeRequests())
	})
}
