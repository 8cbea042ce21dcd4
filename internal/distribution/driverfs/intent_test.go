package driverfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// The chunks of a writer that is never closed stay while it may be running, and leave after a day.
func TestChunksOfACrashedWriterExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		fs := newTestFS(t, groups, store.Options{ChunkSize: 64 << 10})
		require.NoError(t, fs.store.InitTrash(t.Context()))
		w, err := fs.Create(t.Context(), "/upload")
		require.NoError(t, err)
		_, err = w.Write(make([]byte, 20<<16+1)) // more than the first intent covers
		require.NoError(t, err)
		for _, chunks := range []int{20, 0} {
			time.Sleep(20 * time.Hour)
			_, err = fs.store.EmptyTrash(t.Context())
			require.NoError(t, err)
			require.Len(t, groups.Keys(1, "chunk:"), chunks)
		}
	})
}
