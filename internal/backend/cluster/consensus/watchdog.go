package consensus

import (
	"sync/atomic"
	"time"
)

// watchdog counts ticks on a goroutine of its own, so it keeps counting while the member waits for its disk.
// Unlike a clock, it leaves out the time during which the whole process was suspended.
type watchdog struct {
	leaderless atomic.Int64 // since the member last led, or heard from a leader
	busy       atomic.Int64 // since the member last finished an event
	syncing    atomic.Int64 // since the current sync began, plus one; 0 if there is none
}

// run counts until done is closed.
func (w *watchdog) run(done <-chan struct{}) {
	ticks := time.NewTicker(tick)
	defer ticks.Stop()
	for {
		select {
		case <-ticks.C:
		case <-done:
			return
		}
		w.leaderless.Add(1)
		w.busy.Add(1)
		if n := w.syncing.Load(); n > 0 {
			w.syncing.CompareAndSwap(n, n+1) // unless the sync has just ended
		}
	}
}

// Leaderless returns how long the member has neither led nor heard from a leader.
func (r *Runner) Leaderless() time.Duration {
	return time.Duration(r.watchdog.leaderless.Load()) * tick
}

// Stalled returns how long the member has been busy with one event, or waiting for one sync. Only a slow or
// hung disk makes this long.
func (r *Runner) Stalled() time.Duration {
	return time.Duration(max(r.watchdog.busy.Load(), r.watchdog.syncing.Load())) * tick
}
