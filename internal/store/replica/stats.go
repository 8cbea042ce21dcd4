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

// Probe says how one group answers now.
type Probe struct {
	Group uint32
	Err   error // why it does not answer; nil: it does
}

// probeGrace is how long Probe waits for the other groups when a majority has
// answered. More than a slow disk needs, so that it does not count as away.
const probeGrace = time.Second

// ErrSlow is why a group that had not answered when Probe ended counts as one
// that does not.
var ErrSlow = errors.New("has not answered in time")

// Probe asks every group for key, which need not exist. It returns when all
// have answered, a moment after a majority has, or when ctx ends.
func (gs *Groups) Probe(ctx context.Context, key string) []Probe {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		at  int
		err error
	}
	answers := make(chan answer, len(gs.IDs))
	probes := make([]Probe, len(gs.IDs))
	for i, g := range gs.IDs {
		probes[i] = Probe{g, ErrSlow}
		gs.Life.Begin()
		go func() {
			defer gs.Life.End()
			v, err := gs.Store.Read(ctx, g, key, 0, 1)
			v.Release()
			if IsNotFound(err) || IsBehindEnd(err) {
				err = nil
			}
			answers <- answer{i, err}
		}()
	}
	good := 0
	var grace <-chan time.Time
	for range gs.IDs {
		select {
		case a := <-answers:
			if probes[a.at].Err = a.err; a.err == nil {
				good++
			}
		case <-grace:
			return probes
		case <-ctx.Done():
			return probes
		}
		if good >= gs.Need && grace == nil {
			t := time.NewTimer(probeGrace)
			defer t.Stop()
			grace = t.C
		}
	}
	return probes
}
