package consensus

import (
	"sync/atomic"
	"time"
)

// watchdog counts ticks in its own goroutine, so it keeps counting while the member waits for its
// disk. Unlike a clock, it does not count the time during which the whole process was suspended.
type watchdog struct {
	leaderless atomic.Int64 // ticks since the member last was the leader or heard from one
	busy       atomic.Int64 // ticks since the member last finished an event
	syncing    atomic.Int64 // 0 if no sync is running; otherwise 1 plus the ticks since the sync began
}

// run counts ticks until done is closed.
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
			// Use CompareAndSwap instead of Add, because the disk sync may have ended since the
			// Load. The counter must then stay at 0, which means that no sync is running.
			w.syncing.CompareAndSwap(n, n+1)
		}
	}
}

// Leaderless returns the time since the member last was the leader or received a message from one.
// Messages from a leader whose log conflicts with this member's log are ignored.
func (r *Runner) Leaderless() time.Duration {
	return time.Duration(r.watchdog.leaderless.Load()) * tick
}

// Stalled returns how long the member has been processing one event, or waiting for one sync. The
// result is large only if the disk is slow or hangs.
func (r *Runner) Stalled() time.Duration {
	return time.Duration(max(r.watchdog.busy.Load(), r.watchdog.syncing.Load())) * tick
}
