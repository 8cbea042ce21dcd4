package quorum_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A ballot needs only a majority, so a slow group often takes no part in it.
func TestSlowVoterIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, err := quorum.New(slowReads{kvtest.NewMem(1, 2, 3)}, quorum.Options{})
		require.NoError(t, err)
		defer gs.Tasks.Close()
		gs.AwaitEveryGroup()
		_, err = gs.Decide(t.Context(), "ballot:x", []byte("value"))
		require.NoError(t, err)
		require.NoError(t, gs.CheckComplete())
		require.Zero(t, gs.Stats().Groups[2].Missed)
	})
}

// slowReads is a store whose group 3 takes a second for each read.
type slowReads struct{ *kvtest.Mem }

func (s slowReads) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if group == 3 {
		time.Sleep(time.Second)
	}
	return s.Mem.Read(ctx, group, key, offset, size)
}

func TestAwaitEveryGroup(t *testing.T) {
	const jobs, writesPerJob = 64, 5
	for name, tc := range map[string]struct {
		delay    time.Duration // of group 3
		received int32
		failure  error
	}{
		"slow":         {time.Second, jobs * writesPerJob, nil},
		"unresponsive": {time.Hour, 0, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gs, err := quorum.New(kvtest.NewMem(1, 2, 3), quorum.Options{Timeout: time.Minute})
				require.NoError(t, err)
				defer gs.Tasks.Close()
				gs.AwaitEveryGroup()
				var received atomic.Int32
				write := func(ctx context.Context, group uint32) error {
					if group != 3 {
						return nil
					}
					select {
					case <-time.After(tc.delay):
						received.Add(1)
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				}
				began := time.Now()
				var all sync.WaitGroup
				for range jobs {
					all.Go(func() {
						for range writesPerJob {
							assert.NoError(t, gs.Write(t.Context(), 0, write, nil))
						}
					})
				}
				all.Wait()
				require.Equal(t, tc.received, received.Load())
				require.ErrorIs(t, gs.CheckComplete(), tc.failure)
				require.Less(t, time.Since(began), 2*time.Minute, "only one timeout passes on the simulated clock")
			})
		})
	}
}
