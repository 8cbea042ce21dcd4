package bucket

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// lookInterval is the shortest time between two polls for changes, each of which computes
	// Backup.fingerprint. If a poll is slow, as in a large registry, the pause grows so that
	// polling takes at most 1/lookShare of the time.
	lookInterval = time.Second
	lookShare    = 20
	// scansPerChange is how many scans of the registry follow each change of Backup.fingerprint.
	// One scan is not enough: a push changes the fingerprint before it writes its tag, so the first
	// scan may miss the tag.
	scansPerChange = 2
)

// requests holds two counters: the number of the latest request for a sync, and the number of the
// latest request for a final backup by a stopping process.
type requests struct{ sync, stop uint64 }

// scheduler decides when the next backup round is due, and then makes the publisher run it. A round
// scans the registry, and writes a snapshot if anything has changed.
type scheduler struct {
	publisher *publisher
	evictor   *evict.Evictor

	attempted requests // the numbers of the latest sync and stop requests when the last round began
	failure   error    // the error of the last round
	// checked is the start of the last round that both scanned the registry and contacted the
	// bucket. scanned is the start of the last round that scanned the registry.
	checked, scanned time.Time
	// earlyDebt is the state of the rate limit for early rounds (see situation.earlyDebt). It holds
	// the value as of s.checked, so the time since then must be subtracted.
	earlyDebt    time.Duration
	evictorWaits bool

	fingerprint string        // the result of Backup.fingerprint at the last poll for changes
	looked      time.Time     // when the last poll ended
	lookTook    time.Duration // how long the last poll took
	lookPause   time.Duration // the time from the last poll to the next
	scansOwed   int
	// hasPolled means that the current step has computed the fingerprint. written is closed by the
	// first write since that step began.
	hasPolled bool
	written   <-chan struct{}
}

func newScheduler(b *Backup) *scheduler {
	p := newPublisher(b)
	return &scheduler{publisher: p, evictor: p.newEvictor()}
}

// step runs a round if one is due. It returns true if a round has run and has either contacted the
// bucket or failed, so that the status needs an update.
func (s *scheduler) step(ctx context.Context) bool {
	s.written = s.publisher.opt.Writes.Next()
	s.hasPolled = false
	requested := s.readRequests(ctx)
	kind := s.situation(ctx, requested).nextRound()
	return kind != noRound && s.run(ctx, requested, kind)
}

// rest waits for the next step, or until ctx ends. Without unfinished work, only a write or the
// regular interval can make a round due.
func (s *scheduler) rest(ctx context.Context) {
	p := s.publisher
	hasWork := s.scansOwed > 0 || len(p.waiting) > 0 || s.attempted != p.serving || s.failure != nil
	written := s.written
	if hasWork || !s.hasPolled || p.opt.Local > 0 { // The evictor can request a round at any time.
		written = nil
	}
	_ = loop.Rest(ctx, written, stepInterval, interval-p.opt.Now().Sub(s.checked).Abs())
}

// readRequests returns the current counters of sync and stop requests. If a counter cannot be read,
// it returns the previous value, and leaves it to the next round to report the storage failure.
func (s *scheduler) readRequests(ctx context.Context) requests {
	ctx = kv.AsOf(ctx, time.Now())
	r := s.attempted
	if sync, err := state.LastRequest(ctx, s.publisher.store); err == nil {
		r.sync = sync
	}
	if last, err := stopsRecord.Load(ctx, s.publisher.store); err == nil {
		r.stop = last.Value.Request
	}
	return r
}

func (s *scheduler) situation(ctx context.Context, requested requests) situation {
	p := s.publisher
	now := p.opt.Now()
	s.evictorWaits = s.evictorWaits || s.evictor.WantsRound()
	sinceChecked := now.Sub(s.checked).Abs()
	current := situation{
		sinceChecked: sinceChecked,
		sinceScan:    now.Sub(s.scanned).Abs(),
		earlyDebt:    max(0, s.earlyDebt-sinceChecked),
		failed:       s.failure != nil,
		evicts:       p.opt.Local > 0,
		requested:    requested != s.attempted,
		syncWaits:    requested.sync != p.serving.sync && !p.isServing(),
		evictorWaits: s.evictorWaits,
		uploaded:     len(p.uploads.finished) > 0 && len(p.waiting) > 0,
	}
	if current.allowsEarlyRound() && now.Sub(s.looked).Abs() >= s.lookPause {
		s.look(ctx)
	}
	current.changed = s.scansOwed > 0
	return current
}

// look schedules scans if the registry has changed. It detects a change by comparing
// Backup.fingerprint with its previous value, which is much cheaper than scanning.
func (s *scheduler) look(ctx context.Context) {
	p := s.publisher
	began := p.opt.Now()
	fingerprint, err := p.fingerprint(ctx)
	// Ignore an error, because the next regular round reads the same storage, and reports the
	// failure.
	if err == nil && fingerprint != s.fingerprint {
		s.fingerprint = fingerprint
		s.scansOwed = scansPerChange
	}
	s.hasPolled = err == nil
	s.looked = p.opt.Now()
	took := s.looked.Sub(began).Abs()
	// Use the faster of the last two polls, so that a single slow poll does not lengthen the pause.
	s.lookPause = max(lookInterval, lookShare*min(took, s.lookTook))
	s.lookTook = took
}

// run runs a round, and reports whether it has contacted the bucket.
func (s *scheduler) run(ctx context.Context, requested requests, kind roundKind) bool {
	p := s.publisher
	began := p.opt.Now()
	if kind != earlyRound {
		drain(p.uploads.finished)
	}
	s.attempted = requested
	contacted, err := p.run(ctx, requested, kind)
	s.failure = err
	if kind == confirmingRound {
		return true
	}
	s.scanned = began
	s.scansOwed = max(0, s.scansOwed-1)
	if !contacted {
		return false
	}
	s.earlyDebt = max(0, s.earlyDebt-began.Sub(s.checked).Abs())
	if kind == earlyRound {
		s.earlyDebt += earlySpacing
	}
	s.checked = began
	s.evictorWaits = false
	return true
}

// report describes the outcome of the last round.
func (s *scheduler) report() report {
	p := s.publisher
	r := report{Request: s.attempted.sync, Stop: s.attempted.stop, Checked: true, Error: errorText(s.failure), CleanupError: errorText(p.cleanupErr)}
	if p.history == nil {
		return r
	}
	r.Differences = p.differences
	r.Owner = p.owner.result
	own := p.state.Value.Branch
	r.Open = slices.DeleteFunc(p.history.Open(), func(branch string) bool { return branch == own })
	for _, e := range p.history.Abandoned(own) {
		if !slices.Contains(r.Open, e.Branch) && !slices.Contains(r.Superseded, e.Branch) {
			r.Superseded = append(r.Superseded, e.Branch)
		}
	}
	slices.Sort(r.Superseded)
	return r
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
