package quorum

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Probe is the result of a health check of one group.
type Probe struct {
	Group uint32
	Err   error // why the group does not answer; nil if it does
	// State is the group's sync state. Its fields GroupCount and BootstrapCount describe the entire
	// store, so they hold the largest values that any group has reported, not this group's own
	// values.
	State  kv.SyncState
	Outage kv.Outage
}

// Backfilling reports whether the group answers, but is not part of the read quorum yet.
func (p Probe) Backfilling() bool { return p.Err == nil && !trustOf(p.State).counts(p.State) }

// MajorityLost reports whether so many of the probed groups have lost records that a backfill
// cannot restore every acknowledged write.
func MajorityLost(probes []Probe) bool {
	var known []kv.SyncState
	for _, p := range probes {
		if p.Err == nil {
			known = append(known, p.State)
		}
	}
	return trustOf(known...).majorityLost(known, len(probes))
}

// CanRead reports whether the probed groups have a read quorum for every key. A read quorum means
// that a majority of the groups answers, and that enough of the answering groups are in sync. A
// group with a missing node answers for only some keys, so CanRead checks a sample of IDs (see
// kv.Outage.Keys). The result is therefore an estimate.
func CanRead(probes []Probe) bool {
	for sample := range kv.OutageSamples {
		var answering []kv.SyncState
		for _, p := range probes {
			if p.Err == nil && p.Outage.Keys&(1<<sample) == 0 {
				answering = append(answering, p.State)
			}
		}
		if len(answering) <= len(probes)/2 || !trustOf(answering...).enough(answering, len(probes)) {
			return false
		}
	}
	return true
}

// probeGrace is how long Probe waits for the remaining groups after a majority has answered. It is
// long enough that a slow disk is not reported as unreachable.
const probeGrace = time.Second

// ErrSlow is the Probe.Err of a group that had not answered when Groups.Probe returned.
var ErrSlow = errors.New("the group has not answered in time")

// Probe reads a key, which need not exist, from every group, and returns the state of each group.
// It may ask the groups more than once, but returns when ctx ends.
func (gs *Groups) Probe(ctx context.Context, key string) []Probe {
	before := gs.trust()
	probes := gs.probeAll(ctx, key)
	// If a new store was marked meanwhile, the groups that answered earlier only look wiped. The
	// loop ends, because the counts of marked groups only rise, up to the number of groups.
	for gs.trust() != before && slices.ContainsFunc(probes, Probe.Backfilling) {
		before = gs.trust()
		repeated := gs.probeAll(ctx, key)
		if ctx.Err() != nil {
			break
		}
		probes = repeated
	}
	return probes
}

// probeAll returns at the earliest of three moments: when all groups have answered, when probeGrace
// has passed since a majority answered, or when ctx ends.
func (gs *Groups) probeAll(ctx context.Context, key string) []Probe {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		index int
		probe Probe
	}
	answers := make(chan answer, len(gs.IDs))
	probes := make([]Probe, len(gs.IDs))
	for i, g := range gs.IDs {
		probes[i] = Probe{Group: g, Err: ErrSlow}
		gs.Tasks.Begin()
		go func() {
			defer gs.Tasks.End()
			answers <- answer{i, gs.probe(ctx, i, key)}
		}()
	}
	good := 0
	var grace <-chan time.Time
wait:
	for range gs.IDs {
		select {
		case a := <-answers:
			probes[a.index] = a.probe
			if a.probe.Err == nil {
				good++
			}
		case <-grace:
			break wait
		case <-ctx.Done():
			break wait
		}
		if good >= gs.Need && grace == nil {
			grace = time.After(probeGrace)
		}
	}
	t := gs.trust()
	for i := range probes {
		probes[i].State.GroupCount, probes[i].State.BootstrapCount = t.groupCount, t.bootstrapCount
	}
	return probes
}

func (gs *Groups) probe(ctx context.Context, i int, key string) Probe {
	p := Probe{Group: gs.IDs[i]}
	v, err := gs.Store.Read(ctx, p.Group, key, 0, 1)
	v.Release()
	if err != nil && !kv.IsNotFound(err) && !kv.IsPastEnd(err) {
		p.Err = err
		return p
	}
	if p.State, p.Err = gs.syncState(ctx, i); p.Err == nil && !p.State.InSync {
		p.State, p.Err = gs.refreshSyncState(ctx, i) // another registry may have finished the backfill
	}
	if placer, ok := gs.Store.(kv.Placer); ok && p.Err == nil {
		p.Outage, p.Err = placer.Outage(ctx, p.Group)
	}
	return p
}
