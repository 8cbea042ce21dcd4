package blobcache

import (
	"bytes"
	"io"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
)

// Downloads take turns, whether or not the blob fits in the cache.
func TestReaderYields(t *testing.T) {
	for _, limit := range []int64{8 << 20, 1} {
		scheduler, err := bulk.New()
		require.NoError(t, err)
		defer scheduler.Close()
		ctx := scheduler.Attach(t.Context(), "")
		for range runtime.GOMAXPROCS(0) + 1 {
			var end func()
			ctx, end = bulk.Begin(ctx, bulk.Download)
			defer end()
		}
		b := newBlob(3*blockSize, 1)
		r := b.open(ctx, newCache(t, limit))
		got, err := io.ReadAll(r)
		require.NoError(t, err)
		require.NoError(t, r.Close())
		require.True(t, bytes.Equal(b.content, got))
		require.Positive(t, scheduler.Turns(bulk.Download))
	}
}
