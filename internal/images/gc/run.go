package gc

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Result counts what a run has done or, in a dry run, would do.
type Result struct {
	Checks      int   // due checks
	Postponed   int   // still needed, or restorable; checked again later
	Condemned   int   // unused memberships and blobs, to be removed a grace period later
	Memberships int   // removed
	Blobs       int   // removed
	Bytes       int64 // of the blobs
	Manifests   int   // deleted because their index or subject was deleted
	Erased      int   // deleted manifests that can no longer be restored
	Uploads     int   // abandoned uploads
}

// RunOptions configure a run. The zero value executes all due checks.
type RunOptions struct {
	DryRun bool
	// Now removes immediately what would otherwise wait for the end of grace
	// periods. Deleted images can then no longer be restored, and readers of such
	// content fail.
	Now bool
	// IncludeExpired extends Now to images that retention rules deleted. Otherwise they
	// remain restorable for their grace period.
	IncludeExpired bool
	// Rate is the maximum number of checks per second; 0: unlimited.
	Rate int
	// Found, if not nil, is called for each thing that is removed or kept for
	// now.
	Found func(Decision)
	// Progress, if not nil, is called with the number of finished checks and of all that are
	// due, which are counted first.
	Progress func(done, all int)
}

// Decision is the result of a check.
type Decision struct {
	Done  string // Removed, Condemned, or Kept
	Kind  string // "manifest", "blob" or "upload"
	Name  string
	Bytes int64     // of a removed blob
	Until time.Time // the next check; for a deleted manifest, until when it can be restored at least
}

// The possible values of Decision.Done.
const (
	Removed   = "removed"
	Condemned = "condemned" // unused; removed at the next check if it still is
	Kept      = "kept"      // still needed, or restorable
)

// collection is a run in progress.
type collection struct {
	*Collector
	Result
	dryRun bool
	// immediate is set while grace periods are ignored.
	immediate bool
	// sparesExpired exempts images that retention rules deleted from immediate.
	sparesExpired bool
	// only limits an immediate run to some repositories; nil selects all.
	only   map[string]bool
	rate   *rate.Limiter // nil: none
	report func(Decision)
	seen   map[string]bool // checks that were executed in this run
	now    time.Time

	progress  func(done, all int) // nil: none
	done, all int                 // entries in the lists of checks
}

// Run executes the checks that are due, and removes unreferenced data. It is safe
// while clients push and pull, and on several registries concurrently. Nothing is
// removed unless every group answers and has its records on the nodes that own
// them. The cost depends on what was pushed and deleted, not on the size of the
// registry.
//
// The checks of an hour are executed when the hour is due and, to include late
// ones, again a grace period later. Then their lists are removed. An interrupted
// run is continued by the next one.
func (c *Collector) Run(ctx context.Context, opt RunOptions) (Result, error) {
	ctx = replica.Reclaim(ctx)
	r := &collection{Collector: c, dryRun: opt.DryRun, report: opt.Found, seen: make(map[string]bool), now: c.opt.Now()}
	if opt.Rate > 0 {
		r.rate = rate.NewLimiter(rate.Limit(opt.Rate), 1)
	}
	if !r.dryRun {
		if err := c.records.Settle(ctx); err != nil {
			return r.Result, fmt.Errorf("garbage collection: %w", err)
		}
	}
	cursor, err := r.readCursor(ctx)
	if err != nil {
		return r.Result, err
	}
	if strays := r.now.Add(-c.pushTimeout()); !r.dryRun && strays.After(cursor.orphansUntil) {
		if err := r.removeOrphanedNames(ctx, cursor.orphansUntil, strays); err != nil {
			return r.Result, err
		}
		cursor.orphansUntil = strays
	}
	due := db.HourOf(r.now)
	final := db.HourOf(r.now.Add(-c.opt.Grace - db.MaxCheckDelay))
	runs := func(hour int64) bool { return hour <= final || hour > cursor.due || r.dryRun }
	if opt.Progress != nil {
		r.progress = opt.Progress
		for hour, err := range c.checkHours(ctx, len(c.records.Groups().IDs), cursor.final, due) {
			if err == nil && runs(hour) {
				r.countChecks(ctx, hour)
			}
		}
	}
	for hour, err := range c.checkHours(ctx, len(c.records.Groups().IDs), cursor.final, due) {
		if err == nil && runs(hour) {
			err = r.runHour(ctx, hour, hour <= final && !r.dryRun)
		}
		if err != nil {
			if !r.dryRun {
				reached := checkCursor{due: max(cursor.due, hour-1), final: max(cursor.final, min(hour, final)), reset: cursor.reset, orphansUntil: cursor.orphansUntil}
				ctx, cancel := c.Detach(ctx)
				defer cancel()
				err = errors.Join(err, r.writeCursor(ctx, reached))
			}
			return r.Result, fmt.Errorf("garbage collection for %s: %w", format.StartOfHour(hour).UTC().Format("2006-01-02 15h"), err)
		}
	}
	if !r.dryRun {
		if err := r.writeCursor(ctx, checkCursor{due: due, final: max(final, cursor.final), reset: cursor.reset, orphansUntil: cursor.orphansUntil}); err != nil {
			return r.Result, err
		}
	}
	if opt.Now {
		r.sparesExpired = !opt.IncludeExpired
		err = r.collectNow(ctx)
	}
	return r.Result, err
}

// checkCursor records which hours were processed: all up to due once, all before
// final twice.
type checkCursor struct {
	due, final int64
	reset      bool // the stored record must be replaced whatever its timestamp is
	// orphansUntil is the time up to which removeOrphanedNames has run.
	orphansUntil time.Time
}

// readCursor returns the stored cursor, or one before all checks if it is lost or
// ahead of the clock.
func (r *collection) readCursor(ctx context.Context) (c checkCursor, err error) {
	rec, err := r.records.Read(ctx, db.CollectorCursorKey)
	if err != nil {
		return c, err
	}
	hour := db.HourOf(r.now)
	if db.Alive(rec) {
		var strays int64 // missing in earlier versions
		if n, _ := fmt.Sscanf(string(rec.Inline), "%d %d %d", &c.due, &c.final, &strays); n >= 2 && c.due <= hour && c.final <= hour {
			c.orphansUntil = r.notBeforePending(time.Unix(strays, 0))
			return c, nil
		}
	}
	back := format.FirstHour(hour) - 1
	return checkCursor{back, back, rec != nil && r.records.FromTheFuture(rec.Timestamp), r.notBeforePending(time.Time{})}, nil
}

// notBeforePending returns t, or the time of the oldest check that may be pending
// if that is later.
func (r *collection) notBeforePending(t time.Time) time.Time {
	if oldest := r.now.Add(-r.opt.Grace - timescale.Hour); t.Before(oldest) {
		return oldest
	}
	return t
}

func (r *collection) writeCursor(ctx context.Context, c checkCursor) error {
	ts := r.records.Now()
	write := r.records.Write
	if c.reset {
		write = r.records.Reset
	}
	err := write(ctx, &format.Record{
		State: format.StateFile, Timestamp: ts, Mtime: ts, Name: db.CollectorCursorKey,
		Inline: fmt.Appendf(nil, "%d %d %d", c.due, c.final, c.orphansUntil.Unix()),
	})
	if errors.Is(err, replica.ErrStale) {
		return nil // another registry is ahead
	}
	return err
}

// checkHours yields the hours of a range that have checks, as far as a number of groups
// knows.
func (c *Collector) checkHours(ctx context.Context, groups int, from, to int64) iter.Seq2[int64, error] {
	return c.records.Hours(ctx, groups, max(from, format.FirstHour(db.HourOf(c.opt.Now()))), to, func(hour int64) (lists []string) {
		for shard := range db.CheckShards {
			lists = append(lists, db.CheckList(hour, shard))
		}
		return lists
	})
}

// runHour executes the checks of an hour. The final run removes their lists.
func (r *collection) runHour(ctx context.Context, hour int64, final bool) error {
	for shard := range db.CheckShards {
		name := db.CheckList(hour, shard)
		list, err := r.records.ListEverywhere(ctx, name)
		if err != nil {
			return err
		}
		var due []db.Check
		for e := range list.ByAge() {
			r.done++
			check, ok := db.ParseCheck(e.Name)
			if !ok || r.seen[e.Name] {
				continue
			}
			r.remember(e.Name)
			if due = append(due, check); len(due) == checksTogether {
				if err := r.checkAll(ctx, due); err != nil {
					return err
				}
				due = due[:0]
			}
		}
		if err := r.checkAll(ctx, due); err != nil {
			return err
		}
		if final && !list.Empty() {
			if err := r.records.RemoveList(ctx, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// wait waits until the rate allows another check.
func (r *collection) wait(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.rate == nil {
		return nil
	}
	return r.rate.Wait(ctx)
}

// maxSeen limits the memory of a run. Repeating a check does no harm.
const maxSeen = 100_000

func (r *collection) remember(key string) {
	if len(r.seen) >= maxSeen {
		clear(r.seen)
	}
	r.seen[key] = true
}

// check executes a check. A refused swap means that a request is using the
// subject right now, and has scheduled another check.
func (r *collection) check(ctx context.Context, check db.Check) error {
	err := r.wait(ctx)
	if err != nil {
		return err
	}
	switch check.Kind {
	case db.CheckMember:
		err = r.checkMembership(ctx, check)
	case db.CheckBlob:
		err = r.checkBlob(ctx, check)
	case db.CheckManifest:
		err = r.checkManifest(ctx, check)
	case db.CheckUpload:
		err = r.checkUpload(ctx, check)
	case db.CheckRemoval:
		err = r.checkRemoval(ctx, check)
	}
	if errors.Is(err, replica.ErrStale) || errors.Is(err, db.ErrConflict) {
		return r.postpone(ctx, check)
	}
	return err
}

// postpone counts something as still needed, and schedules the next check.
func (r *collection) postpone(ctx context.Context, check db.Check) error {
	r.Postponed++
	if r.immediate { // one is scheduled already
		return nil
	}
	r.reportDecision(Kept, check, 0, r.nextCheck())
	return r.reschedule(ctx, check)
}

// reschedule repeats a check after the grace period.
func (r *collection) reschedule(ctx context.Context, check db.Check) error {
	if r.dryRun {
		return nil
	}
	return r.ScheduleChecks(ctx, r.records.Now(), check)
}

// nextCheck returns when a check that is scheduled now will be due.
func (r *collection) nextCheck() time.Time { return format.StartOfHour(r.NextCheckHour()) }

// reportDecision passes a decision to the caller.
func (r *collection) reportDecision(done string, check db.Check, bytes int64, until time.Time) {
	if r.report == nil {
		return
	}
	found := Decision{Done: done, Bytes: bytes, Until: until}
	switch check.Kind {
	case db.CheckManifest:
		found.Kind, found.Name = "manifest", check.Repository+"@"+string(check.Digest)
	case db.CheckMember:
		found.Kind, found.Name = "blob", check.Repository+"@"+string(check.Digest)
	case db.CheckBlob:
		found.Kind, found.Name = "blob", string(check.Digest)
	case db.CheckUpload:
		found.Kind, found.Name = "upload", check.Repository+"/"+check.Name
	default:
		return
	}
	r.report(found)
}

// Pending counts the checks that are not due yet. It calls found, if not nil, for
// each restorable manifest and unfinished upload among their subjects, which it
// must read then.
func (c *Collector) Pending(ctx context.Context, found func(Decision)) (checks int, first, last time.Time, err error) {
	r := &collection{Collector: c, report: found, seen: make(map[string]bool), now: c.opt.Now()}
	for hour := db.HourOf(r.now) + 1; hour <= r.NextCheckHour(); hour++ {
		for shard := range db.CheckShards {
			list, err := c.records.List(ctx, db.CheckList(hour, shard))
			if err != nil {
				return checks, first, last, err
			}
			for e := range list.ByAge() {
				check, ok := db.ParseCheck(e.Name)
				if !ok || r.seen[e.Name] {
					continue
				}
				r.remember(e.Name)
				checks++
				if last = format.StartOfHour(hour); first.IsZero() {
					first = last
				}
				if found == nil {
					continue
				}
				if check.Kind == db.CheckUpload {
					rec, err := c.records.Read(ctx, db.UploadKey(check.Name))
					if err != nil {
						return checks, first, last, err
					}
					if rec != nil && rec.State == format.StateOpen {
						u := c.unfinished(check, rec)
						r.reportDecision(Kept, check, u.Bytes, u.Expires)
					}
				}
				if check.Kind != db.CheckManifest {
					continue
				}
				rec, err := c.records.Read(ctx, db.ManifestKey(check.Repository, check.Digest))
				if err != nil {
					return checks, first, last, err
				}
				if db.Restorable(rec) {
					r.reportDecision(Kept, check, 0, c.RestorableUntil(rec))
				}
			}
		}
	}
	return checks, first, last, nil
}

// FreeBy returns when the space of deleted images is free, if their last check is
// due at a given time. Memberships and blobs wait two grace periods each, of
// which the first has begun, and the trash has its own.
func (c *Collector) FreeBy(due time.Time) time.Time {
	return due.Add(3*(c.opt.Grace+timescale.Hour) + 2*timescale.Hour)
}

// unanimous reports whether every group holds this version. Otherwise, a repair
// could undo it.
func (r *collection) unanimous(ctx context.Context, rec *format.Record) (bool, error) {
	return r.records.Unanimous(ctx, rec)
}

// remove replaces a condemned record by an empty tombstone.
func (r *collection) remove(ctx context.Context, rec *format.Record) error {
	if err := r.records.Settled(ctx); err != nil {
		return err
	}
	return r.records.Remove(ctx, db.Gone(rec, r.records.Now()), rec)
}

// condemn marks an unused record for deletion at the next check.
func (r *collection) condemn(ctx context.Context, check db.Check, rec *format.Record) error {
	r.Condemned++
	r.reportDecision(Condemned, check, 0, r.nextCheck())
	if r.dryRun {
		return nil
	}
	if err := r.records.Settled(ctx); err != nil {
		return err
	}
	if err := r.ScheduleChecks(ctx, r.records.Now(), check); err != nil {
		return err
	}
	_, err := r.SetState(ctx, rec, format.StateCondemned, db.StepCondemned)
	return err
}

// runInterval is the average time between runs. They vary by a third, so that
// several registries do not keep running at the same time.
const runInterval = timescale.Hour / 3

func nextPause() time.Duration { return runInterval*2/3 + rand.N(runInterval*2/3) }

// firstPause is how long a registry waits after its start, if the last run of any was so
// long ago. One that never runs for long collects garbage, too.
func firstPause(last time.Duration) time.Duration {
	return max(runInterval/20, nextPause()-max(last, 0))
}

// PendingHours yields the hours with checks that will still be executed.
func (c *Collector) PendingHours(ctx context.Context) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		r := &collection{Collector: c, now: c.opt.Now()}
		cursor, err := r.readCursor(ctx)
		if err != nil {
			yield(0, err)
			return
		}
		due := db.HourOf(r.now)
		for hour, err := range c.checkHours(ctx, c.records.Groups().Need, cursor.final, due) {
			if !yield(hour, err) {
				return
			}
		}
		for hour := due + 1; hour <= c.NextCheckHour()+int64(db.MaxCheckDelay/timescale.Hour); hour++ {
			if !yield(hour, nil) { // it may get some any moment
				return
			}
		}
	}
}

// WouldCollect returns what a check would do now. Done is "" if it would do
// nothing.
func (c *Collector) WouldCollect(ctx context.Context, check db.Check) (would Decision, err error) {
	r := &collection{Collector: c, dryRun: true, seen: make(map[string]bool), now: c.opt.Now(), report: func(f Decision) {
		if f.Done != Kept {
			would = f
		}
	}}
	if err := r.check(ctx, check); err != nil {
		return would, err
	}
	return would, nil
}
