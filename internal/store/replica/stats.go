package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// Stats is what this process has seen of the groups since Groups was made.
type Stats struct {
	Need          int    // how many must take a write or answer a read
	ReadFailures  uint64 // reads for which too few groups answered
	WriteFailures uint64 // writes that too few groups took
	Quarantined   uint64 // files and records of which no group had all content
	Groups        []GroupStats
}

// GroupStats is what this process has seen of one group.
type GroupStats struct {
	Group uint32
	// Behind is for how long it has answered after the others had decided; 0: it
	// keeps up.
	Behind time.Duration
	// Missed counts the writes that were acknowledged without it, and that it
	// did not take later: readers and scrub bring it up to date.
	Missed uint64
	// QuorumFailures counts the operations that failed for lack of a majority
	// while it did not answer or refused.
	QuorumFailures uint64
	// Hedged counts the reads of content for which another group was asked as
	// well because it was slow.
	Hedged uint64
	// Repaired counts what was written to it because it lacked it, or had an
	// older or a damaged version, by what it was.
	Repaired map[string]uint64
}

// What Repaired counts.
const (
	RepairedRecord  = "record"
	RepairedContent = "content"
	RepairedList    = "list"
)

var repairKinds = []string{RepairedRecord, RepairedContent, RepairedList}

// SelfRepairer is a single-group Store that repairs its own damaged data.
type SelfRepairer interface {
	// Repairs returns how many records and chunks it has repaired.
	Repairs() (records, chunks uint64)
}

// counts are those of all groups together.
type counts struct {
	readFailures, writeFailures, quarantined atomic.Uint64
}

// groupCounts are those of one group.
type groupCounts struct {
	missed, quorumFailures, hedged atomic.Uint64
	repaired                       [3]atomic.Uint64 // as repairKinds
}

// Stats takes a snapshot.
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
		if since := h.since.Load(); h.behind.Load() && since != 0 {
			one.Behind = max(1, now.Sub(time.Unix(0, since)))
		}
		for k, kind := range repairKinds {
			one.Repaired[kind] = c.repaired[k].Load()
		}
		if store, ok := gs.Store.(SelfRepairer); ok {
			records, chunks := store.Repairs()
			one.Repaired[RepairedRecord] += records
			one.Repaired[RepairedContent] += chunks
		}
		s.Groups = append(s.Groups, one)
	}
	return s
}

// Repaired takes in that a group was given what it lacked; kind is one of
// RepairedRecord, RepairedContent and RepairedList.
func (gs *Groups) Repaired(group uint32, kind string) {
	i, k := slices.Index(gs.IDs, group), slices.Index(repairKinds, kind)
	if i >= 0 && k >= 0 {
		gs.groupCounts[i].repaired[k].Add(1)
	}
}

// Quarantined takes in that a file or a record was quarantined.
func (gs *Groups) Quarantined() { gs.counts.quarantined.Add(1) }

// failedQuorum takes in an operation for which too few groups answered. Those
// of clients that went away, refused conditions, and damage are none.
func (gs *Groups) failedQuorum(ctx context.Context, all *atomic.Uint64, errs []error) {
	unanswered := func(err error) bool {
		return err != nil && !IsConflict(err) && !IsLost(err) && !errors.Is(err, context.Canceled)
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

// missed takes in what became of the parts of a write in all groups.
func (gs *Groups) missed(outcome [][]error) {
	for part := range outcome[0] {
		taken := 0
		for _, errs := range outcome {
			if errs[part] == nil {
				taken++
			}
		}
		if taken < gs.Need {
			continue
		}
		for group, errs := range outcome {
			if errs[part] != nil && !IsConflict(errs[part]) {
				gs.groupCounts[group].missed.Add(1)
			}
		}
	}
}
