package quorum

import (
	"errors"
	"math"
	"sync/atomic"
	"time"
)

// Distant groups are detected by comparing the groups within each quorum read, because they then
// get the same request under the same load, whereas chunk reads differ in size. A distant group is
// read last for the time of a penalty. Record reads then query it again, and either renew the
// penalty or find that the group has recovered.
const (
	// A group trails in a quorum read if it takes trailMargin longer than the fastest group. The
	// margin exceeds the differences within a data center.
	trailMargin = 5 * time.Millisecond
	// A group is distant once it has trailed in distantAfter consecutive reads.
	distantAfter = 6
	// firstPenalty doubles with each further read in which the group trails, up to slowPenalty. It
	// is short because a near group on a busy machine sometimes trails several times by chance.
	firstPenalty = 50 * time.Millisecond
)

// race compares the response times of the groups in one quorum read.
type race struct {
	health  *health
	started []time.Time   // when each group was queried; zero if it was not
	fastest time.Duration // the shortest response time so far
}

func newRace(h *health) race {
	return race{health: h, started: make([]time.Time, len(h.groups)), fastest: math.MaxInt64}
}

func (r *race) start(group int) { r.started[group] = time.Now() }

func (r *race) hasStarted(group int) bool { return !r.started[group].IsZero() }

func (r *race) trails(group int) bool { return time.Since(r.started[group])-r.fastest > trailMargin }

// answered records a group's successful answer.
func (r *race) answered(group int) {
	r.fastest = min(r.fastest, time.Since(r.started[group]))
	if r.trails(group) {
		r.health.trailed(group, r.started[group])
	} else {
		r.health.keptUp(group)
	}
}

// end judges the groups that have not answered, given each group's error. A group that is still
// within the margin is not judged, unless it is lagging: reads then query all groups at once, and
// end before the margin has passed.
func (r *race) end(errs []error) {
	for group, err := range errs {
		isPending := r.hasStarted(group) && errors.Is(err, errPending)
		if !isPending {
			continue
		}
		if r.trails(group) || r.health.groups[group].lagging.Load() {
			r.health.trailed(group, r.started[group])
		}
	}
}

// trailed records that a group has trailed in a read that queried it at the given time. Overlapping
// reads count once, because a single pause of the group delays them all.
func (h *health) trailed(group int, started time.Time) {
	g := &h.groups[group]
	previous := g.trailedAt.Load()
	if started.UnixNano() >= previous && g.trailedAt.CompareAndSwap(previous, time.Now().UnixNano()) {
		g.trailed.Add(1)
	}
	h.penalize(group, &g.slow)
}

// keptUp records that a group has answered without trailing.
func (h *health) keptUp(group int) {
	if g := &h.groups[group]; g.trailed.Load() > 0 {
		g.trailed.Store(0)
	}
}

// penalize extends the time until which a group is read last, if the group is distant.
func (h *health) penalize(group int, until *atomic.Int64) {
	doublings := h.groups[group].trailed.Load() - distantAfter
	if doublings < 0 {
		return
	}
	penalty := min(firstPenalty<<min(doublings, 16), slowPenalty)
	until.Store(max(until.Load(), time.Now().Add(penalty).UnixNano()))
}
