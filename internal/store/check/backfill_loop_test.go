package check_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestARunningBackfillShowsNoEarlierErrorAsCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := startNewGroups(1, 2, 3)
		s := newStore(t, groups)
		require.NoError(t, backfill(t, s))
		writeSamples(t, s)
		synctest.Wait()
		var isFull atomic.Bool
		groups.SetFaults(func(group uint32, op, key string) (_, _ error) {
			if group == 1 && op == "write" && format.IsChunk(key) && isFull.Load() {
				return kv.ErrNoSpace, nil
			}
			return nil, nil
		}, nil)
		groups.ReplaceDisk(1)
		groups.SetDown(1, true)
		defer check.StartBackfill(s)()
		status := func() task.Status { return s.Tasks().Statuses()[0] }
		await := func(what string, isReached func(task.Status) bool) task.Status {
			for end := time.Now().Add(time.Hour); !isReached(status()); time.Sleep(100 * time.Millisecond) {
				require.True(t, time.Now().Before(end), "%s: %+v", what, status())
			}
			return status()
		}
		isFailing := func(s task.Status) bool { return s.Error != "" }

		await("the outage is reported", isFailing)
		isFull.Store(true)
		groups.SetDown(1, false)
		running := await("the outage ends", func(s task.Status) bool { return !isFailing(s) })
		require.Zero(t, running.Successes, "the backfill has only begun")

		failed := await("the full disk is reported", isFailing)
		require.NotContains(t, failed.Error, "a new one is running")
		isFull.Store(false)
		groups.ReplaceDisk(1) // The next attempt must wait for pending writes again, which takes time.
		running = await("a new attempt begins", func(s task.Status) bool { return s.Error != failed.Error })
		require.Contains(t, running.Error, "a new one is running")
		require.Equal(t, failed.FailingSince, running.FailingSince, "an error that recurs must still raise the alert")

		await("the backfill ends", func(s task.Status) bool { return s.Successes > 0 && !isFailing(s) })
	})
}
