package driverfs

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// Discarded content stays for the full grace period, at whatever minute of an hour it was
// discarded, and is removed within the following hour. The test empties the trash continuously.
func TestTrashKeepsContentForTheGracePeriod(t *testing.T) {
	racetest.SkipSequential(t)
	for _, minute := range []time.Duration{0, 1, 29, 30, 58, 59} {
		s := kvtest.NewMem(1)
		now := time.Now().Truncate(time.Hour).Add(minute * time.Minute)
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		old := kvtest.Random(150_000, 1)
		require.NoError(t, fs.Put(ctx, "/f", old))
		f, err := fs.Open(ctx, "/f")
		require.NoError(t, err)
		now = now.Add(30 * time.Second)
		thrown := now
		require.NoError(t, fs.Delete(ctx, "/f"))
		for now.Sub(thrown) < time.Hour {
			_, err := fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			got, err := io.ReadAll(f.Reader(ctx, 0, -1))
			require.NoError(t, err, "moved to the trash at minute %d, %s ago", minute, now.Sub(thrown))
			require.Equal(t, old, got)
			now = now.Add(time.Minute)
		}
		now = thrown.Add(4 * time.Hour)
		for range 2 { // a recently changed record adds another grace period
			_, err = fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			now = now.Add(4 * time.Hour)
		}
		require.Empty(t, s.Keys(1, "chunk:"), "moved to the trash at minute %d", minute)
	}
}
