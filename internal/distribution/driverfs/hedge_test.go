package driverfs

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// frozen wraps a store so that one group never responds, like a stopped process. Its requests
// return when their context ends, or after a minute.
type frozen struct {
	kv.Store
	group  uint32
	thaw   atomic.Bool
	asked  atomic.Int32
	inside atomic.Int32
	most   atomic.Int32
}

func (f *frozen) hang(ctx context.Context, g uint32) error {
	if g != f.group || f.thaw.Load() {
		return nil
	}
	f.asked.Add(1)
	n := f.inside.Add(1)
	defer f.inside.Add(-1)
	for most := f.most.Load(); n > most && !f.most.CompareAndSwap(most, n); most = f.most.Load() {
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(time.Minute):
		return kvtest.ErrDown
	}
}

func (f *frozen) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if err := f.hang(ctx, g); err != nil {
		return kv.Value{}, err
	}
	return f.Store.Read(ctx, g, key, offset, size)
}

func (f *frozen) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if err := f.hang(ctx, g); err != nil {
		return err
	}
	return f.Store.Write(ctx, g, key, w)
}

// If one group is frozen, the reader of a file waits for the hedge delay only once. It does not
// wait once per chunk, or for a timeout.
func TestFrozenGroupCostsOneHedge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := kvtest.NewMem(1, 2, 3)
		ctx := context.Background()
		data := kvtest.Random(3_000_000, 1)
		require.NoError(t, newTestFS(t, s, store.Options{}).Put(ctx, "/f", data))
		f := &frozen{Store: s, group: 2}
		fs := newTestFS(t, f, store.Options{})
		begun := time.Now() // synctest's fake time advances only for timers
		mustGet(t, fs, "/f", data)
		require.Less(t, time.Since(begun), 500*time.Millisecond) // the hedge delay is half of this limit
		require.LessOrEqual(t, int(f.asked.Load()), 5, "the slow group was asked again and again")
		f.thaw.Store(true)
		time.Sleep(20 * time.Second) // a slow group is deprioritized for half of this time
		calls := countReads(f)
		mustGet(t, fs, "/f", data)
		require.Positive(t, calls(), "a group that is back is not read any more")
	})
}

// countReads counts the reads served by the previously frozen group.
func countReads(f *frozen) func() int {
	var n atomic.Int32
	inner := f.Store
	f.Store = readCounter{inner, f.group, &n}
	return func() int { return int(n.Load()) }
}

type readCounter struct {
	kv.Store
	group uint32
	n     *atomic.Int32
}

func (c readCounter) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if g == c.group && format.IsChunk(key) {
		c.n.Add(1)
	}
	return c.Store.Read(ctx, g, key, offset, size)
}

// Writes continue while a group is frozen, and the queue of writes for that group stays bounded.
func TestFrozenGroupHoldsABoundedNumberOfWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &frozen{Store: kvtest.NewMem(1, 2, 3), group: 3}
		fs := newTestFS(t, f, store.Options{})
		ctx := context.Background()
		for i := range 100 {
			require.NoError(t, fs.Put(ctx, "/f", bytes.Repeat([]byte{byte(i)}, 200_000)))
		}
		require.LessOrEqual(t, int(f.most.Load()), 16+8) // the queue holds 16; the rest are reads, and writes from before the lag was detected
		mustGet(t, fs, "/f", bytes.Repeat([]byte{99}, 200_000))
	})
}
