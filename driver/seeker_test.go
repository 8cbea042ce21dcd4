package driver_test

import (
	"io"
	"io/fs"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

// When a request for several ranges is aborted, net/http still reads while Distribution closes.
func TestSeekerMayBeClosedWhileItIsRead(t *testing.T) {
	t.Parallel()
	d := open(t, ellipticstest.Start(t), smallChunks)
	require.NoError(t, d.PutContent(t.Context(), "/f", random(1, 300_000)))
	seeker, err := d.ReadSeeker(t.Context(), "/f")
	require.NoError(t, err)

	var reading sync.WaitGroup
	began := make(chan struct{})
	reading.Go(func() {
		signal := sync.OnceFunc(func() { close(began) })
		var err error
		for i := 0; err == nil && i < 1e6; i++ {
			if _, err = seeker.Seek(int64(i%200_000), io.SeekStart); err == nil {
				_, err = io.CopyN(io.Discard, seeker, 100_000)
			}
			signal()
		}
		assert.ErrorIs(t, err, fs.ErrClosed)
	})
	<-began
	require.NoError(t, seeker.Close())
	reading.Wait()
}
