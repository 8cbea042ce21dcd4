package replicated

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// Raft assumes that members which applied the same entries have the same records. A rolled-back
// disk, a write outside the log, or a bug silently breaks that assumption. Each member therefore
// compares its records with the records of the other members, one range of IDs at a time.
// CockroachDB's consistency checker and etcd's corruption check do the same.

const (
	// defaultCompareInterval is the pause between the comparisons of two ranges. At this pace, a
	// pass over a million records takes about 40 minutes.
	defaultCompareInterval = 5 * time.Second
	// pauseAfterPartialPass and pauseAfterPass set the pause between two passes over all records,
	// in multiples of Config.CompareInterval. A pass is partial if some member could not be
	// compared.
	pauseAfterPartialPass, pauseAfterPass = 12, 120
	// digestTimeout limits the time that members have to produce their digests of one range.
	digestTimeout = 10 * time.Second
)

// Comparer calls the other members during a comparison of records. An implementation of Peers can
// optionally implement Comparer too.
type Comparer interface {
	// Digest returns the result of KV.Digest on another member.
	Digest(ctx context.Context, member uint64, first wire.ID) (*Digest, error)
	// CheckRange makes another member call KV.CheckRange.
	CheckRange(ctx context.Context, member uint64, first wire.ID) error
}

// Comparison is the progress or the result of one pass over all records. The zero value starts a
// pass.
type Comparison struct {
	Next     wire.ID   // first ID of the next range
	Finished time.Time // when the pass ended; zero while it is in progress
	Records  int       // number of this member's records that were compared
	// NotCompared lists the members that gave no digest for at least one range of IDs. Such a
	// member was unreachable, or was receiving a snapshot.
	NotCompared []uint64
	// Differing lists the members whose records differ from this member's.
	Differing []uint64
	// Diverged lists the members, possibly including this one, whose records differ from those of a
	// majority of the voters. If too few voters were compared to form a majority, Diverged can be
	// empty even though Differing is not.
	Diverged []uint64
}

// LastComparison returns the most recent finished pass over all records, or nil if no pass has
// finished since this member started.
func (s *KV) LastComparison() *Comparison { return s.lastComparison.Load() }

// compareForever compares records until the store is closed.
func (s *KV) compareForever(interval time.Duration) {
	var pass Comparison
	for range loop.Every(s.ctx, interval) {
		s.tasks.Task("record-comparison").Report(s.ctx, s.CompareNextRange(s.ctx, &pass, true))
		switch {
		case pass.Finished.IsZero():
			continue
		case len(pass.NotCompared) > 0:
			_ = sleep.For(s.ctx, pauseAfterPartialPass*interval)
		default:
			_ = sleep.For(s.ctx, pauseAfterPass*interval)
		}
		pass = Comparison{}
	}
}

// CompareNextRange compares the members' records in the next range of IDs, and updates pass with
// the result. If enforce is true, every member whose records differ from the majority's stops with
// consensus.ErrDiverged. If that includes this member, the pass ends early.
func (s *KV) CompareNextRange(ctx context.Context, pass *Comparison, enforce bool) error {
	first, self := pass.Next, s.id()
	v, absent, err := s.compareRange(ctx, first)
	if err != nil {
		return err
	}
	pass.Records += v.records
	pass.NotCompared = distinct.Sorted(pass.NotCompared, absent)
	pass.Differing = distinct.Sorted(pass.Differing, slices.Collect(maps.Keys(v.differing)))
	pass.Diverged = distinct.Sorted(pass.Diverged, slices.Collect(maps.Keys(v.outvoted)))
	for member, id := range v.differing {
		s.log.Error("the records of this machine differ from those of another machine of the cluster; see cluster status", "member", fmt.Sprintf("%x", member), "record", id.Short())
	}
	example, diverged := v.outvoted[self]
	if enforce {
		s.reportOutvoted(ctx, v, first)
	}
	pass.Next = idspace.Next(v.last)
	if v.last == lastID || diverged && enforce {
		pass.Finished = time.Now()
		s.lastComparison.Store(new(*pass))
	}
	if diverged && enforce {
		return s.stopDiverged(example)
	}
	return nil
}

// reportOutvoted contacts the other members whose records differ from those of the majority, and
// asks them to compare the range themselves (KV.CheckRange). A member stops only if its own
// comparison shows that it has diverged, never because one peer says so.
func (s *KV) reportOutvoted(ctx context.Context, v verdict, first wire.ID) {
	ctx, cancel := context.WithTimeout(ctx, 3*digestTimeout)
	defer cancel()
	for member := range v.outvoted {
		if member == s.id() {
			continue
		}
		// If the call fails, only log a warning. The other member will find the difference later in
		// its own pass.
		if err := s.peers.(Comparer).CheckRange(ctx, member, first); err != nil {
			s.log.Warn("cannot tell another machine that it has diverged", "member", fmt.Sprintf("%x", member), "error", err)
		}
	}
}

// CheckRange compares the members' records in the range of IDs that starts at first. It stops this
// member if its records differ from those of the majority.
func (s *KV) CheckRange(ctx context.Context, first wire.ID) error {
	v, _, err := s.compareRange(ctx, first)
	if example, diverged := v.outvoted[s.id()]; diverged {
		return s.stopDiverged(example)
	}
	return err
}

func (s *KV) stopDiverged(example wire.ID) error {
	return s.Member().Diverged("record " + example.Short() + " differs from the majority's")
}

// compareRange compares the records in the range of IDs that starts at first. It returns the
// verdict, and the members that sent no digest. Because a difference can stop a member, the verdict
// includes a difference only if a second comparison with new digests confirms it.
func (s *KV) compareRange(ctx context.Context, first wire.ID) (v verdict, absent []uint64, err error) {
	v, absent, err = s.compareOnce(ctx, first)
	if err != nil {
		return v, absent, err
	}
	if len(v.differing) == 0 {
		return v, absent, nil
	}
	before := v
	if v, absent, err = s.compareOnce(ctx, first); err != nil {
		return v, absent, err
	}
	confirm := func(now, before map[uint64]wire.ID) {
		maps.DeleteFunc(now, func(member uint64, _ wire.ID) bool { _, ok := before[member]; return !ok })
	}
	confirm(v.differing, before.differing)
	confirm(v.outvoted, before.outvoted)
	return v, absent, nil
}

func (s *KV) compareOnce(ctx context.Context, first wire.ID) (_ verdict, absent []uint64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	others := s.others()
	theirs := make([]*Digest, len(others))
	var requests sync.WaitGroup
	if peers, ok := s.peers.(Comparer); ok {
		for i, member := range others {
			requests.Go(func() {
				if d, err := peers.Digest(ctx, member, first); err == nil {
					theirs[i] = d
				}
			})
		}
	}
	own, err := s.Digest(ctx, first)
	requests.Wait()
	if err != nil {
		return verdict{}, nil, err
	}
	digests := map[uint64]*Digest{s.id(): own}
	for i, member := range others {
		if theirs[i] == nil {
			absent = append(absent, member)
		} else {
			digests[member] = theirs[i]
		}
	}
	status := s.Member().Status()
	if len(status.Outgoing) > 0 { // While the voters are changing, there is no single majority, so pass no voters and outvote no member.
		return judge(s.id(), digests, nil), absent, nil
	}
	return judge(s.id(), digests, status.Voters), absent, nil
}
