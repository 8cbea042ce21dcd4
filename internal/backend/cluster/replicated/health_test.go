package replicated_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

// A member whose syncs hang reports the failure and refuses further work, until its disk answers
// again.
func TestHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks, wrap := fullDisks()
		ms := newMachines(t, 3, wrap)
		ctx := t.Context()
		ms.config.FailFastAfter = 3 * time.Second
		m := ms.start(3, ms.stop(3))
		hang := make(chan struct{})
		disks[m.node].hang.Store(&hang)
		require.NoError(t, writeNumber(ctx, ms.store(1), "file:number", 1))
		require.Eventually(t, func() bool { return m.store.Failure() != nil }, time.Minute, 10*time.Millisecond)
		require.ErrorContains(t, m.store.Failure(), "the disk does not answer")

		_, err := m.store.Admit(ctx)
		require.ErrorContains(t, err, "the disk does not answer")
		_, _, err = m.store.List(ctx, wire.ID{})
		require.ErrorContains(t, err, "the disk does not answer")
		require.ErrorContains(t, writeNumber(ctx, m.store, "file:number", 2), "the disk does not answer")
		require.ErrorContains(t, stored{key: "file:number"}.read(ctx, m.store), "the disk does not answer")
		key, w := chunk(1)
		require.ErrorContains(t, m.store.Write(ctx, 1, key, w), "the disk does not answer")

		close(hang)
		require.Eventually(t, func() bool {
			return m.store.Failure() == nil && writeNumber(ctx, m.store, "file:number", 3) == nil
		}, time.Minute, 10*time.Millisecond)
	})
}

// A leader whose syncs hang still sends heartbeats, but cannot apply entries, so it soon accepts no
// more proposals. It must hand over to another member.
func TestLeaderWithHungDiskHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 64
		disks, wrap := fullDisks()
		ms := newMachinesWith(t, 3, replicated.Config{LogCapacity: capacity}, wrap).awaitLeader()
		leader := ms.store(1).Member().Status().Leader
		hang := make(chan struct{})
		defer close(hang)
		disks[ms.all[leader].node].hang.Store(&hang)
		for i := range 2 * capacity {
			require.NoError(t, writeNumber(t.Context(), ms.store(leader%3+1), "file:number", i), i)
		}
	})
}
