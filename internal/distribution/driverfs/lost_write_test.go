package driverfs

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// If a file is overwritten while its first writer is still open, no content leaks, although the
// second writer never saw the first writer's content.
func TestReplacedWhileWrittenLeavesNoContent(t *testing.T) {
	ctx := context.Background()
	start := time.Now()
	var passed atomic.Int64 // atomic, because background goroutines read it
	opt := store.Options{Now: func() time.Time { return start.Add(time.Duration(passed.Load())) }}
	s := kvtest.NewMem(1, 2, 3)
	second := kvtest.Random(300_000, 2)
	other := newTestFS(t, s, opt)
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/d/f")}
	b.Action = func() { require.NoError(t, other.Put(ctx, "/d/f", second)) }
	fs := newTestFS(t, b, opt)
	require.NoError(t, fs.Put(ctx, "/d/f", kvtest.Random(300_000, 1)))
	mustGet(t, fs, "/d/f", second)
	for range 2 { // a recently changed record adds another grace period
		passed.Add(int64(5 * time.Hour))
		_, err := fs.store.EmptyTrash(ctx)
		require.NoError(t, err)
	}
	rec, err := fs.groups.ReadRecord(ctx, "/d/f")
	require.NoError(t, err)
	require.Len(t, rec.Content.Extents, 1)
	require.Len(t, s.Keys(1, "chunk:"), rec.Content.Extents[0].Chunks())
	mustGet(t, fs, "/d/f", second)
}
