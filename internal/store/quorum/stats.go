package quorum

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Stats contains the counters of this process, accumulated since the Groups value was created.
type Stats struct {
	Need          int    // the quorum size
	ReadFailures  uint64 // reads for which too few groups answered
	WriteFailures uint64 // writes that too few groups accepted
	Quarantined   uint64 // files and records that were quarantined because content was lost in all groups
	Groups        []GroupStats
}

// GroupStats holds this process's counters for one group.
type GroupStats struct {
	Group uint32
	// Behind is how long the group has been lagging, or 0 if it is not lagging.
	Behind time.Duration
	// Missed counts the writes that a majority acknowledged, but that this group never accepted.
	// Read repair, catching up, and the "scrub" command restore these writes.
	Missed uint64
	// QuorumFailures counts the operations in which this group failed or did not answer, and which
	// then missed their quorum.
	QuorumFailures uint64
	// Hedged counts the chunk reads that were hedged because this group was slow.
	Hedged uint64
	// Repaired counts the missing, outdated or damaged values that were restored in the group, by
	// kind.
	Repaired map[string]uint64
}

// The keys of GroupStats.Repaired.
const (
	RepairedRecord  = "record"
	RepairedContent = "content"
	RepairedList    = "list"
)

var repairKinds = []string{RepairedRecord, RepairedContent, RepairedList}

// counts holds the statistics counters that are not specific to one group.
type counts struct {
	readFailures, writeFailures, quarantined atomic.Uint64
}

// groupCounts holds the counters of one group.
type groupCounts struct {
	missed, quorumFailures, hedged atomic.Uint64
	marked                         atomic.Uint64    // the value of missed that SaveGapMarks has last stored
	repaired                       [3]atomic.Uint64 // the number of repairs of each kind, indexed like repairKinds
}

// Stats returns a snapshot of the counters.
func (gs *Groups) Stats() Stats {
	s := Stats{
		Need: gs.Need, ReadFailures: gs.counts.readFailures.Load(), WriteFailures: gs.counts.writeFailures.Load(),
		Quarantined: gs.counts.quarantined.Load(),
	}
	now := time.Now()
	for i, g := range gs.IDs {
		c, h := &gs.groupCounts[i], &gs.health.groups[i]
		one := GroupStats{
			Group: g, Missed: c.missed.Load(), QuorumFailures: c.quorumFailures.Load(), Hedged: c.hedged.Load(), Repaired: make(map[string]uint64),
		}
		if since := h.since.Load(); h.lagging.Load() && since != 0 {
			one.Behind = max(1, now.Sub(time.Unix(0, since)))
		}
		for k, kind := range repairKinds {
			one.Repaired[kind] = c.repaired[k].Load()
		}
		if gs.Properties.Repairs != nil {
			records, chunks := gs.Properties.Repairs()
			one.Repaired[RepairedRecord] += records
			one.Repaired[RepairedContent] += chunks
		}
		s.Groups = append(s.Groups, one)
	}
	return s
}

// Repaired increments a group's repair counter. The kind is RepairedRecord, RepairedContent or
// RepairedList.
func (gs *Groups) Repaired(group uint32, kind string) {
	i, k := slices.Index(gs.IDs, group), slices.Index(repairKinds, kind)
	if i >= 0 && k >= 0 {
		gs.groupCounts[i].repaired[k].Add(1)
	}
}

// Quarantined increments the counter of quarantined files and records.
func (gs *Groups) Quarantined() { gs.counts.quarantined.Add(1) }

// failedQuorum increments the failure counters for an operation that did not reach a quorum. It
// ignores operations that were canceled, that found damaged or missing data, or whose write
// condition did not hold.
func (gs *Groups) failedQuorum(ctx context.Context, all *atomic.Uint64, errs []error) {
	unanswered := func(err error) bool {
		return err != nil && !kv.IsConflict(err) && !kv.IsLost(err) && !errors.Is(err, context.Canceled)
	}
	if errors.Is(ctx.Err(), context.Canceled) || !slices.ContainsFunc(errs, func(err error) bool { return unanswered(err) && !errors.Is(err, errPending) }) {
		return
	}
	all.Add(1)
	for i, err := range errs {
		if unanswered(err) {
			gs.groupCounts[i].quorumFailures.Add(1)
		}
	}
}

// missed updates the counters for GroupStats.Missed after a batch of writes. For each write that a
// quorum has accepted, it increments the counter of every group that failed to store the write.
func (gs *Groups) missed(errsByGroupAndPart [][]error) {
	for part := range errsByGroupAndPart[0] {
		taken := 0
		for _, errs := range errsByGroupAndPart {
			if errs[part] == nil {
				taken++
			}
		}
		if taken < gs.Need {
			continue
		}
		for group, errs := range errsByGroupAndPart {
			if errs[part] != nil && !kv.IsConflict(errs[part]) {
				gs.groupCounts[group].missed.Add(1)
			}
		}
	}
}
