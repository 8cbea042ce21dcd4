package quorum_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// pausedGroup is a store whose group 1 answers no read until resume is closed.
type pausedGroup struct {
	*kvtest.Mem
	resume chan struct{}
}

func (s pausedGroup) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if group == 1 {
		<-s.resume
	}
	return s.Mem.Read(ctx, group, key, offset, size)
}

// A group that answered before a new store was marked as in sync does not look wiped.
func TestProbeWhileNewStoreIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := pausedGroup{kvtest.NewMem(1, 2, 3), make(chan struct{})}
		gs := proposers(t, store, 1)[0]
		result := make(chan []quorum.Probe)
		go func() { result <- gs.Probe(t.Context(), "probe") }()
		synctest.Wait()

		states, err := gs.SyncStates(t.Context())
		require.NoError(t, err)
		require.NoError(t, gs.MarkInSync(t.Context(), states, len(states)))
		close(store.resume)

		probes := <-result
		for _, p := range probes {
			require.NoError(t, p.Err)
			require.False(t, p.Backfilling(), "group %d", p.Group)
		}
		require.True(t, quorum.CanRead(probes))
	})
}

// A wiped group is reported, whether or not there is time to repeat the probe.
func TestProbeReportsWipedGroup(t *testing.T) {
	for _, timeout := range []time.Duration{3 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			store := kvtest.NewMem(1, 2, 3)
			require.NoError(t, store.MarkInSync(t.Context(), 1, 0, 3))
			require.NoError(t, store.MarkInSync(t.Context(), 2, 0, 3))
			store.ReplaceDisk(3)
			store.SetFaults(nil, func() time.Duration { return 2 * time.Second })
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			probes := proposers(t, store, 1)[0].Probe(ctx, "probe")
			require.True(t, probes[2].Backfilling(), "timeout %s", timeout)
			require.True(t, quorum.CanRead(probes), "timeout %s", timeout)
		})
	}
}
