package quorum

import (
	"sync"
	"sync/atomic"
	"time"
)

// StraggleGrace is how long an operation waits for the remaining groups once a majority has
// answered. A write waits so that the next read normally has nothing to repair. A read waits only
// if the answers so far differ. A group that takes longer is marked as lagging, and operations stop
// waiting for that group until it answers in time again.
const StraggleGrace = 100 * time.Millisecond

// recordHedgeDelay is how long the read of a record waits for the majority that it queried first,
// before it also queries the remaining groups. A node may have to sync a record to disk before
// returning it, so the delay is longer than such a sync.
const recordHedgeDelay = 10 * time.Millisecond

// slowPenalty is how long a group stays at the end of the read order after it has answered slowly.
const slowPenalty = 10 * time.Second

// health tracks the latency of the groups, and is the only place that classifies a group as slow.
// Records and chunks have separate read orders, because a group that is slow to send large chunks
// may still be fast for small records. A lagging group (see StraggleGrace) and a distant one (see
// distance.go) also move to the end of the read order for chunks.
type health struct {
	readOrder ReadOrder
	groups    []groupHealth
	usual     atomic.Int64  // moving average of the duration of chunk reads, in nanoseconds; 0 if unknown
	running   atomic.Int64  // the number of quorum reads and writes whose callers are waiting
	hedges    chan struct{} // a semaphore with maxHedges slots

	mu sync.Mutex // guards the cost field of each group
}

type groupHealth struct {
	// lagging is set when the group fails to answer within StraggleGrace, and cleared when it
	// answers in time again. Operations that have a majority do not wait for a lagging group.
	lagging atomic.Bool
	since   atomic.Int64 // when the group began to lag, in Unix nanoseconds
	// firstFailure is the error of the group's first failed write after Groups.AwaitEveryGroup.
	firstFailure atomic.Pointer[error]
	// slow is the time, in Unix nanoseconds, until which the group stays at the end of the read
	// order for chunks.
	slow atomic.Int64
	// slowRecords is the time, in Unix nanoseconds, until which the group stays at the end of the
	// read order for records.
	slowRecords atomic.Int64
	trailed     atomic.Int64 // the number of consecutive quorum reads in which the group has trailed
	trailedAt   atomic.Int64 // when trailed last grew, in Unix nanoseconds
	answeredAt  atomic.Int64 // when the group last answered in time, in Unix nanoseconds
	backlog     *backlog
	// cost is the group's recent read time per byte of a chunk, in microseconds, or 0 if unknown.
	// It is measured only if the read order is BySpeed.
	cost float64
}

func newHealth(groups int, order ReadOrder) *health {
	h := &health{readOrder: order, groups: make([]groupHealth, groups), hedges: make(chan struct{}, maxHedges)}
	for i := range h.groups {
		h.groups[i].backlog = newBacklog()
	}
	return h
}

// answeredInTime records that a group has answered before the operation stopped waiting for the
// group.
func (h *health) answeredInTime(group int) {
	h.groups[group].answeredAt.Store(time.Now().UnixNano())
	h.groups[group].lagging.Store(false)
}

// late records that a group has not answered within StraggleGrace.
func (h *health) late(group int) {
	if !h.groups[group].lagging.Swap(true) {
		h.groups[group].since.Store(time.Now().UnixNano())
	}
	h.slowChunkRead(group)
}

// slowChunkRead moves a group to the end of the read order for chunks, for the duration of
// slowPenalty. It is called if the group is lagging, if a hedged read from another group
// finished first, or if a local lookup has timed out.
func (h *health) slowChunkRead(group int) {
	h.groups[group].slow.Store(time.Now().Add(slowPenalty).UnixNano())
}

// isSlow reports whether a group is at the end of the read order for chunks.
func (h *health) isSlow(group int, now time.Time) bool {
	return h.groups[group].slow.Load() > now.UnixNano()
}

// slowRecordRead records that a group has taken longer than recordHedgeDelay to return a record.
// Only a distant group moves to the end of the read order, because reads must keep querying any
// other group to find out whether it is distant.
func (h *health) slowRecordRead(group int) {
	h.penalize(group, &h.groups[group].slowRecords)
}

// took adds the duration of a chunk read, from any group, to the moving average.
func (h *health) took(d time.Duration) {
	if old := h.usual.Load(); old != 0 {
		d = time.Duration(old + (int64(d)-old)/8)
	}
	h.usual.Store(max(1, int64(d)))
}

// hedgeAfter returns how long a chunk read may take before it is hedged.
func (h *health) hedgeAfter() time.Duration {
	usual := time.Duration(h.usual.Load())
	if usual == 0 {
		return hedgeFirst
	}
	return min(max(hedgeFactor*usual, hedgeMin), hedgeMax)
}
