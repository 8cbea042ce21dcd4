package quorum

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

const (
	// markInterval is how long a missed write can be known only in memory.
	markInterval = time.Second
	// lastWriteTimeout is how long a group's unfinished writes can delay the end of the process.
	lastWriteTimeout = 2 * time.Second
	// lastMarkTimeout is how long the last marks can delay the end of the process.
	lastMarkTimeout = 2 * time.Second
)

// StartMarkingGaps stores in the background which groups have missed writes, so that no request
// waits for that, and renews any writer entry. The returned function ends the work of gs, stores
// the last misses, and then removes the entry.
func (gs *Groups) StartMarkingGaps() (finish func()) {
	warn := func(err error) {
		gs.Warn("gap marks", `cannot record that a group has missed writes; run "scrub" when all nodes are up`, "error", err)
	}
	stop := loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.Every(ctx, markInterval) {
			if err := gs.SaveGapMarks(ctx); err != nil && ctx.Err() == nil {
				warn(err)
			}
			_ = gs.RenewWriterEntry(ctx) // The groups' errors are logged, and the next round retries.
		}
	})
	return func() {
		stop()
		late := time.AfterFunc(lastWriteTimeout, gs.Tasks.Abandon)
		defer late.Stop()
		gs.Tasks.Close()       // A write counts as missed only when it has ended.
		defer gs.Tasks.Close() // A distant group must also get the writes below.
		ctx, cancel := context.WithTimeout(context.Background(), lastMarkTimeout)
		defer cancel()
		if err := gs.SaveGapMarks(ctx); err != nil {
			warn(err)
			return
		}
		_ = gs.RemoveWriterEntry(ctx) // An entry that stays costs one needless catch-up.
	}
}
