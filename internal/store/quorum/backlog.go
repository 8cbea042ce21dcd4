package quorum

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// Once a lagging group has maxLaggingWrites writes in flight, further writes wait for it. Those
// that still need its answer get the next free slots. The others form its backlog, which uses only
// the group's spare capacity, so that it delays no client.
const (
	maxLaggingWrites = 16

	// MaxBacklog is the default of Options.Backlog.
	MaxBacklog = 64 << 20
	// A write counts toward Options.Backlog with its size, but at least with minWriteCost, which
	// covers its goroutines.
	minWriteCost = 64 << 10
	// A write that exceeds bytesPerSlot counts as several of the maxLaggingWrites.
	bytesPerSlot = MaxBacklog / maxLaggingWrites

	// The load of a write is 1, plus 1 for each bytesPerLoad, up to maxWriteLoad. The backlog
	// therefore sends many small writes at once, but few large ones, which reads would wait for.
	bytesPerLoad = 4 << 10
	maxWriteLoad = 16
	maxLoad      = 128

	// A group that has not answered for failedAfter, although there were requests, seems to have
	// failed.
	failedAfter = 500 * time.Millisecond
	// Clients seem to be gone once no group has answered for idleAfter.
	idleAfter = 5 * time.Second
)

var errLagging = errors.New("the write was skipped because this group's backlog is full; the replica is repaired later")

// backlog schedules the writes to one group.
type backlog struct {
	slots   *semaphore.Weighted // has maxLaggingWrites slots
	head    *semaphore.Weighted // a FIFO lock, which the oldest write of the backlog holds
	changed chan struct{}       // wakes the holder of head

	mu   sync.Mutex
	cost int // of the writes in flight and in the backlog, in bytes
	load int // of the writes in flight
}

func newBacklog() *backlog {
	return &backlog{slots: semaphore.NewWeighted(maxLaggingWrites), head: semaphore.NewWeighted(1), changed: make(chan struct{}, 1)}
}

func (b *backlog) add(cost, load int) {
	b.mu.Lock()
	b.cost += cost
	b.load += load
	b.mu.Unlock()
	loop.Wake(b.changed)
}

// queue waits until a write of size bytes may be sent to a group. The context "undecided" ends when
// the write no longer needs this group's answer. On success, the caller must call leave when the
// write has finished.
func (gs *Groups) queue(ctx, undecided context.Context, group, size int) (leave func(), err error) {
	h := &gs.health.groups[group]
	b := h.backlog
	cost := max(size, minWriteCost)
	slots := int64(min((cost+bytesPerSlot-1)/bytesPerSlot, maxLaggingWrites))
	load := min(1+size/bytesPerLoad, maxWriteLoad)
	hasSlot := b.slots.TryAcquire(slots)
	mustWait := !hasSlot && h.lagging.Load() && !gs.isAwaited(group)
	if mustWait {
		hasSlot = b.slots.Acquire(undecided, slots) == nil
	}
	if hasSlot || !mustWait {
		b.add(cost, load)
	} else if err := gs.waitInBacklog(ctx, group, cost, load); err != nil {
		return nil, err
	}
	return func() {
		b.add(-cost, -load)
		if hasSlot {
			b.slots.Release(slots)
		}
	}, nil
}

// waitInBacklog adds a write to the backlog, and waits until the group has spare capacity for it.
// If the backlog overflows, its oldest writes fail with errLagging.
func (gs *Groups) waitInBacklog(ctx context.Context, group, cost, load int) error {
	b := gs.health.groups[group].backlog
	b.add(cost, 0)
	if err := b.head.Acquire(ctx, 1); err != nil {
		b.add(-cost, 0)
		return err
	}
	defer b.head.Release(1)
	spare := maxLoad
	if n := gs.Properties.MaxRequests; n > 0 {
		spare = min(spare, n/2)
	}
	for ctx.Err() == nil {
		b.mu.Lock()
		isFull := b.cost > gs.opt.Backlog
		hasRoom := b.load == 0 || b.load+load <= spare
		b.mu.Unlock()
		if isFull {
			b.add(-cost, 0)
			return errLagging
		}
		if hasRoom && !gs.dependsOn(group) {
			b.add(0, load)
			return nil
		}
		select {
		case <-b.changed:
		case <-time.After(StraggleGrace): // The result of dependsOn changes with time.
		}
	}
	b.add(-cost, 0)
	return ctx.Err()
}

// dependsOn reports whether current requests have no quorum without the given group.
func (gs *Groups) dependsOn(group int) bool {
	var latest int64 // when a request was last running
	if gs.health.running.Load() > 0 {
		latest = time.Now().UnixNano()
	}
	for i := range gs.IDs {
		latest = max(latest, gs.health.groups[i].answeredAt.Load())
	}
	others := 0
	for i := range gs.IDs {
		if i != group && latest-gs.health.groups[i].answeredAt.Load() < int64(failedAfter) {
			others++
		}
	}
	return others < gs.Need && time.Since(time.Unix(0, latest)) < idleAfter
}
