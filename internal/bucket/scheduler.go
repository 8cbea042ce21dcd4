package bucket

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// lookInterval is the shortest time between two looks for changes. In a large registry, the
	// looks are further apart, so that they take at most one part in lookShare of the time.
	lookInterval = time.Second
	lookShare    = 20
	// scansPerChange is 2, because a push changes the fingerprint before it writes its tag.
	scansPerChange = 2
)

// requests holds the numbers of the last requests for a sync, and for the last round of a stop.
type requests struct{ sync, stop uint64 }

// scheduler gathers the situation, and starts the rounds of a publisher.
type scheduler struct {
	publisher *publisher
	evictor   *evict.Evictor

	attempted        requests  // as of the start of the last round
	failure          error     // the error of the last round
	checked, scanned time.Time // the times of the last scan that was checked against the bucket, and of any scan
	// earlyDebt is situation.earlyDebt as of the time checked.
	earlyDebt    time.Duration
	evictorWaits bool

	fingerprint string        // the registry's fingerprint at the last poll
	looked      time.Time     // when the last look ended
	lookTook    time.Duration // how long the last look took
	lookPause   time.Duration // the time from the last look to the next
	scansOwed   int
}

func newScheduler(b *Backup) *scheduler {
	p := newPublisher(b)
	return &scheduler{publisher: p, evictor: p.newEvictor()}
}

// step runs a round if one is due. It reports whether there is a new outcome to report.
func (s *scheduler) step(ctx context.Context) bool {
	requested := s.readRequests(ctx)
	kind := s.situation(ctx, requested).nextRound()
	return kind != noRound && s.run(ctx, requested, kind)
}

// readRequests ignores a failure of the storage, because the next round reports it.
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

// look finds out whether the registry has changed, without the cost of a scan.
func (s *scheduler) look(ctx context.Context) {
	p := s.publisher
	began := p.opt.Now()
	fingerprint, err := p.fingerprint(ctx)
	if err == nil && fingerprint != s.fingerprint { // The next full round reports a failure.
		s.fingerprint = fingerprint
		s.scansOwed = scansPerChange
	}
	s.looked = p.opt.Now()
	took := s.looked.Sub(began).Abs()
	s.lookPause = max(lookInterval, lookShare*min(took, s.lookTook)) // A single slow poll does not lengthen the pause.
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
