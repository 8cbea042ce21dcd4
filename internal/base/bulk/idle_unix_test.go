//go:build unix

package bulk

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// These tests use the real runtime. They count turns instead of measuring time.

func newScheduler(t *testing.T) *Scheduler {
	s, err := New()
	require.NoError(t, err)
	t.Cleanup(s.Close)
	return s
}

// greedy runs n transfers that never block, until the test ends. Each calls work once per turn.
func greedy(t *testing.T, s *Scheduler, n int, work func(transfer int)) {
	var transfers sync.WaitGroup
	t.Cleanup(transfers.Wait)
	for i := range n {
		ctx, end := Begin(s.Attach(t.Context(), ""), Download)
		transfers.Go(func() {
			defer end()
			for Yield(ctx); ctx.Err() == nil; Yield(ctx) {
				work(i)
				for began := time.Now(); time.Since(began) < quantum; {
					continue
				}
			}
		})
	}
}

// awaitTurns runs n greedy transfers, and returns when each has had three turns.
func awaitTurns(t *testing.T, s *Scheduler, n int) {
	var progress sync.WaitGroup
	progress.Add(n)
	turns := make([]int, n)
	greedy(t, s, n, func(i int) {
		turns[i]++
		if turns[i] == 3 {
			progress.Done()
		}
	})
	progress.Wait()
}

// A message, such as a request or a Raft heartbeat, waits for a few turns, however many transfers
// there are. The test uses the median, because the system may suspend a thread at any time.
func TestMessagesGoFirst(t *testing.T) {
	useProcessors(t, 1)
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	var turns, sentAt atomic.Int64
	var isWanted atomic.Bool
	greedy(t, newScheduler(t), 200, func(int) {
		now := turns.Add(1)
		if isWanted.CompareAndSwap(true, false) {
			sentAt.Store(now)
			_, _ = w.Write([]byte{1})
		}
	})
	delays := make([]int64, 51)
	for i := range delays {
		isWanted.Store(true)
		_, err := r.Read(make([]byte, 1))
		require.NoError(t, err)
		delays[i] = turns.Load() - sentAt.Load()
	}
	slices.Sort(delays)
	require.LessOrEqual(t, delays[len(delays)/2], int64(8*maxBurst))
}

func TestStalledTransfersHoldNothing(t *testing.T) {
	useProcessors(t, 2)
	s := newScheduler(t)
	var stalled sync.WaitGroup
	stalled.Add(100)
	greedy(t, s, 100, func(int) {
		stalled.Done()
		<-t.Context().Done()
	})
	stalled.Wait()
	awaitTurns(t, s, 10)
}

func TestTransfersAdvanceWithoutIdleProcessor(t *testing.T) {
	useProcessors(t, 1)
	var hog sync.WaitGroup
	t.Cleanup(hog.Wait)
	ctx := t.Context()
	hog.Go(func() {
		for ctx.Err() == nil {
			continue
		}
	})
	awaitTurns(t, newScheduler(t), 4)
}

func TestTransfersAdvanceAfterClose(t *testing.T) {
	useProcessors(t, 2)
	s := newScheduler(t)
	awaitTurns(t, s, 10)
	s.Close()
	awaitTurns(t, s, 10)
	AwaitHandshake(s.Attach(context.Background(), ""), "registry.test")
	require.EqualValues(t, 1, s.Turns(Handshake))
}
