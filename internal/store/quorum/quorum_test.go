package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// noStore is a kv.Store that only reports its groups.
type noStore struct{ kv.Store }

func (noStore) Properties() kv.Properties { return kv.Properties{} }
func (noStore) Groups() []uint32          { return []uint32{1, 2, 3} }

// A write that needs a lagging group for its quorum waits for that group instead of failing.
func TestManyWritesOnSlowGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, err := New(noStore{}, Options{})
		require.NoError(t, err)
		defer gs.Tasks.Close()
		for i := range gs.IDs {
			gs.health.late(i)
		}
		var all errgroup.Group
		for range 4 * maxLaggingWrites {
			all.Go(func() error {
				return gs.Write(context.Background(), 0, func(context.Context, uint32) error {
					time.Sleep(time.Second)
					return nil
				}, nil)
			})
		}
		require.NoError(t, all.Wait())
	})
}

// frozenMajority is a store in which only group 1 answers.
type frozenMajority struct{ noStore }

func (frozenMajority) Read(_ context.Context, group uint32, _ string, _, _ uint64) (kv.Value, error) {
	if group == 1 {
		return kv.Value{}, kv.ErrNotFound
	}
	time.Sleep(time.Minute)
	return kv.Value{}, wire.ErrTimeout
}

func TestBatchFailsAfterOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, err := New(frozenMajority{}, Options{})
		require.NoError(t, err)
		defer gs.Tasks.Close()
		begun := time.Now()
		_, err = gs.ReadRecords(t.Context(), "a", "b")
		require.ErrorIs(t, err, wire.ErrTimeout)
		require.Equal(t, time.Minute, time.Since(begun).Round(time.Second))
	})
}
