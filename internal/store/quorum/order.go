package quorum

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ReadOrder selects the group from which a chunk is read first.
type ReadOrder uint8

const (
	// RoundRobin selects the group round-robin by the chunk's number, beginning with a group that
	// the extent's ID selects. Each chunk therefore stays in the page cache of one group.
	RoundRobin ReadOrder = iota
	// AtRandom selects a group uniformly at random.
	AtRandom
	// BySpeed selects a group at random, weighted by its recent throughput.
	BySpeed
)

const (
	// failureFactor is the factor by which a group's estimated read time (groupHealth.cost) grows
	// when a read from the group fails. After one failure, the group is selected about a tenth as
	// often as before.
	failureFactor = 10
	// recovery is the factor by which a group's estimated read time (groupHealth.cost) shrinks each
	// time another group is selected, so that a slow group is eventually tried again. The estimate
	// never falls below that of the fastest group.
	recovery = 0.99
	// minCost and maxCost are the lower and the upper bound of groupHealth.cost.
	minCost, maxCost = 1e-6, 1e6
)

// order returns the indexes of the groups in the order in which chunk n of an extent is read from
// them. Groups that were slow recently come last, regardless of the ReadOrder. Among these, the
// distant ones come last, because a near group has probably recovered from its pause.
func (h *health) order(id format.ContentID, n int) []int {
	order := make([]int, len(h.groups))
	for i := range order {
		order[i] = i
	}
	switch h.readOrder {
	case RoundRobin:
		first := int(binary.BigEndian.Uint16(id[:])) + n
		for i := range order {
			order[i] = (first + i) % len(order)
		}
	case AtRandom:
		rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	case BySpeed:
		h.drawBySpeed(order)
	}
	now := time.Now()
	rank := func(group int) int {
		switch {
		case !h.isSlow(group, now):
			return 0
		case h.groups[group].trailed.Load() < distantAfter:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(order, func(a, b int) int { return rank(a) - rank(b) })
	return order
}

// drawBySpeed shuffles the groups by weighted sampling without replacement, which favors fast
// groups.
func (h *health) drawBySpeed(order []int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	best := h.bestCost()
	weight := func(at int) float64 {
		if cost := h.groups[at].cost; cost > 0 {
			return best / cost
		}
		return 1
	}
	for i := range order {
		total := 0.0
		for _, at := range order[i:] {
			total += weight(at)
		}
		at, j := rand.Float64()*total, i
		for ; j < len(order)-1; j++ {
			at -= weight(order[j])
			if at < 0 {
				break
			}
		}
		order[i], order[j] = order[j], order[i]
	}
	for _, at := range order[1:] {
		if cost := h.groups[at].cost; cost > 0 {
			h.groups[at].cost = max(best, cost*recovery)
		}
	}
}

// bestCost returns the lowest known read time per byte (groupHealth.cost) of any group, or maxCost
// if no group has been measured. Callers use the result as the estimate for an unmeasured group.
// The caller must hold h.mu.
func (h *health) bestCost() float64 {
	best := math.Inf(1)
	for i := range h.groups {
		if cost := h.groups[i].cost; cost > 0 {
			best = min(best, cost)
		}
	}
	return min(best, maxCost)
}

// read records how long a group took to read the given number of bytes of a chunk. To report a
// failed read, the caller passes 0 bytes.
func (h *health) read(group, bytes int, d time.Duration) {
	if bytes > 0 {
		h.took(d)
	}
	if h.readOrder != BySpeed {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	cost := h.groups[group].cost
	known := cost > 0
	if !known {
		cost = min(h.bestCost(), 1)
	}
	if bytes == 0 {
		cost *= failureFactor
	} else if now := float64(d) / float64(time.Microsecond) / float64(bytes); known {
		cost = (cost + now) / 2
	} else {
		cost = now
	}
	h.groups[group].cost = min(max(cost, minCost), maxCost)
}
