package clockguard

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Guard decides whether a process can trust its clock. It is safe for concurrent use.
type Guard struct {
	records *store.Records
	opt     *db.Options

	mu      sync.Mutex
	started time.Time
	counted time.Time // when the timers last advanced; zero until the storage has answered
	timers  timers
	saved   timers
	// futureUse is evidence.futureUse at the start, for as long as it contradicts the clock.
	futureUse format.Timestamp
}

// New returns a Guard. It does no I/O.
func New(s *images.Store) *Guard { return &Guard{records: s.DB().Records(), opt: s.DB().Options()} }

// UpdateInterval is how often to call Update while cleanup is paused.
const UpdateInterval = timescale.Hour / 60

// Update compares the clock with the storage, and stores the timers if they have changed. Call it
// before taking the lease, which hides a gap.
func (g *Guard) Update(ctx context.Context) error {
	stored, err := g.refresh(ctx)
	if err != nil {
		return err
	}
	return g.saveUnless(ctx, stored)
}

// Flush stores the uptime since the last Update. It does no I/O unless a timer is running.
func (g *Guard) Flush(ctx context.Context) error {
	g.mu.Lock()
	saved := g.saved
	g.mu.Unlock()
	return g.saveUnless(ctx, saved)
}

func (g *Guard) saveUnless(ctx context.Context, stored timers) error {
	current := g.Cached().timers
	if current != stored && !g.opt.Now().Before(images.ClockFloor) {
		if err := g.records.Reset(kv.Reclaim(ctx), current.record(g.records.Now())); err != nil {
			return err
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.saved = current
	return nil
}

// refresh applies the evidence, and returns the stored timers.
func (g *Guard) refresh(ctx context.Context) (timers, error) {
	e, err := g.readEvidence(ctx)
	if err != nil {
		return timers{}, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.opt.Now()
	if g.counted.IsZero() {
		g.start(e, now)
	}
	g.advance(now)
	if g.timers.pullsIn == 0 && g.saved.pullsIn == 0 { // Another process may have noticed downtime.
		g.timers.pullsIn = e.timers.pullsIn
		g.timers.downSince = e.timers.downSince
	}
	if e.futureUse == 0 && g.timers.refused < maxRefusal { // The lease was repaired or replaced.
		g.futureUse = 0
	}
	g.timers.noteDowntime(e.lastUse, now)
	return e.timers, nil
}

func (g *Guard) start(e evidence, now time.Time) {
	g.started = now
	g.counted = now
	g.timers = e.timers
	g.saved = e.timers
	g.futureUse = e.futureUse
	g.timers.refused %= maxRefusal // A refusal that has ended was for an earlier lease.
	if e.futureUse != 0 {
		g.opt.Logger.Error("this machine's clock is behind, or a clock was ahead; changes are refused for up to half an hour",
			"clock", now.UTC(), "last_use", e.futureUse.Time())
	}
	g.noteGap(now.Sub(cmp.Or(e.lastUse, e.cursor, now)))
}

func (g *Guard) noteGap(gap time.Duration) {
	if gap <= maxGap {
		return
	}
	g.timers.cleanupIn = min(cleanupPause, maxPaused-g.timers.paused)
	g.opt.Logger.Info("cleanup pauses after a gap, in case the clock is wrong", "gap", gap.Round(time.Minute), "pause", g.timers.cleanupIn)
}

// advance counts the uptime since its last call. A step of the wall clock is a gap.
func (g *Guard) advance(now time.Time) {
	uptime := max(now.Sub(g.counted), 0)
	g.timers.advance(uptime)
	g.noteGap(now.Round(0).Sub(g.counted) - uptime)
	g.counted = now
	if g.futureUse.IsFuture(now) {
		g.timers.refused = min(g.timers.refused+uptime, maxRefusal)
	} else {
		g.futureUse = 0
		g.timers.refused = 0
	}
}

// State is a Guard's verdict at one moment.
type State struct {
	now       time.Time // zero until the storage has answered
	started   time.Time
	timers    timers
	futureUse format.Timestamp
}

// Cached returns the state without I/O.
func (g *Guard) Cached() State {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.counted.IsZero() {
		g.advance(g.opt.Now())
	}
	return State{now: g.counted, started: g.started, timers: g.timers, futureUse: g.futureUse}
}

// refreshTimeout limits how long an unavailable storage delays a request.
const refreshTimeout = 2 * time.Second

// State is like Cached, but reads the storage at the start, and while changes are refused.
func (g *Guard) State(ctx context.Context) State {
	s := g.Cached()
	isSettled := !s.now.IsZero() && s.WhyRefused() == ""
	if isSettled || g.opt.ReadOnly {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_, _ = g.refresh(ctx) // The caller's own work reports an unavailable storage.
	return g.Cached()
}

// IsPaused reports whether cleanup must wait.
func (g *Guard) IsPaused(ctx context.Context) bool {
	s := g.State(ctx)
	return s.now.Before(images.ClockFloor) || s.timers.cleanupIn > 0 || s.WhyRefused() != ""
}

// Corrected returns the latest time at which an event with the timestamp t can have happened. A
// clock that resumes at the time of the shutdown agrees with the storage, so only a later step
// reveals that the first writes of this process look too old.
func (s State) Corrected(t time.Time) time.Time {
	step := s.now.Round(0).Sub(s.started) - s.now.Sub(s.started)
	if step <= maxGap || t.Before(s.started) || t.Sub(s.started) > maxRefusal {
		return t
	}
	return t.Add(step)
}

// WhyRefused returns why the registry refuses changes, or "".
func (s State) WhyRefused() string {
	if s.futureUse == 0 || s.timers.refused >= maxRefusal {
		return ""
	}
	return s.contradiction() + "; changes are refused until the clock is corrected, for at most half an hour"
}

func (s State) contradiction() string {
	return fmt.Sprintf("the storage was last used at %s, %s ahead of this registry's clock",
		s.futureUse.Time().Format(time.RFC3339), s.futureUse.Time().Sub(s.now).Round(time.Minute))
}
