package replicated_test

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func permitStale(ctx context.Context) (context.Context, *kv.StaleReads) {
	reads := &kv.StaleReads{}
	return kv.WithStaleReads(ctx, reads), reads
}

func TestStaleReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var excluded atomic.Bool
		ms := newMachinesWith(t, 3, replicated.Config{Excluded: excluded.Load})
		record, chunk := ms.storeEverywhere(1, false), ms.storeEverywhere(2, true)
		ctx, reads := permitStale(t.Context())
		require.NoError(t, record.read(ctx, ms.store(3)))
		require.Nil(t, reads.Used(), "a member with a quorum uses the read barrier")

		// Stop all members and start only member 3, as could happen after a power failure.
		dirs := []string{ms.stop(1), ms.stop(2), ms.stop(3)}
		ms.config.FailFastAfter = 3 * time.Second
		s := ms.start(3, dirs[2]).store
		require.NoError(t, record.read(ctx, s))
		require.NoError(t, chunk.read(ctx, s))
		require.EqualError(t, reads.Used(), "no quorum: 1 of 3 machines is reachable, 2 are needed")
		require.ErrorContains(t, record.read(t.Context(), s), "no quorum: 1 of 3", "a read without the permission")
		require.False(t, kv.IsLost(stored{key: format.ChunkKey(format.ContentID{99}, 0)}.read(ctx, s)), "another member may have the chunk")

		excluded.Store(true)
		require.Error(t, record.read(ctx, s), "a member that is leaving")
		excluded.Store(false)

		// An operation that has seen stale data must not write when the quorum is back.
		ms.start(2, dirs[1])
		write := kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsFile, Timestamp: 6}
		require.Eventually(t, func() bool { return s.Write(t.Context(), 1, "file:new", write) == nil }, time.Minute, 10*time.Millisecond)
		require.ErrorIs(t, s.Write(ctx, 1, "file:new", write), kv.ErrNoQuorum)
		parts := []kv.Part{{Key: "file:new", Write: &write}}
		s.Batch(ctx, 1, parts)
		require.ErrorIs(t, parts[0].Err, kv.ErrNoQuorum)
	})
}

// A member serves no stale reads while it installs a snapshot, because its records are then a mix
// of two states of the cluster.
func TestNoStaleReadsDuringSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, replicated.Config{})
		record := ms.storeEverywhere(1, false)
		dirs := []string{ms.stop(1), ms.stop(2), ms.stop(3)}
		ms.config.FailFastAfter = 3 * time.Second
		s := ms.start(3, dirs[2]).store
		ctx, _ := permitStale(t.Context())
		require.NoError(t, record.read(ctx, s))
		const index = 1 << 20
		part, status := consensus.SnapshotPart{To: consensus.Key{0, 0, 0, 1}, Index: index}, s.Member().Status()
		// These are the fields of consensus.partContext for the first part of a transfer.
		for _, n := range []uint64{1, 0, status.Leader, status.Term, 0, index, index, 0, 0, 0} {
			part.Context = binary.AppendUvarint(part.Context, n)
		}
		require.NoError(t, s.Member().InstallSnapshotPart(t.Context(), part))
		require.Error(t, record.read(ctx, s))
	})
}
