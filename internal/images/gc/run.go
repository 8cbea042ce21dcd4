package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Result counts what a run has done or, in a dry run, would do.
type Result struct {
	Reviews   int // reviews that were due
	Postponed int // reviews that were rescheduled, because their object may still be needed or is restorable
	// Condemned counts the unused links that were marked for deletion. They are removed a grace
	// period later.
	Condemned int
	Links     int   // removals of a blob from one repository
	Blobs     int   // removed blobs
	Bytes     int64 // total size of the removed blobs
	Manifests int   // manifests deleted because their index or subject was deleted
	Erased    int   // deleted manifests whose content was removed, so that they cannot be restored
	Uploads   int   // abandoned uploads
	// RemovedManifests counts the distinct manifests that were deleted or erased. It can be less
	// than Manifests plus Erased, because a run can do both to the same manifest.
	RemovedManifests int
	// Awaited describes the recently pushed blobs that a run with RunOptions.Now kept, because a
	// client may still push a manifest that refers to them.
	Awaited db.AwaitedBlobs
}

// RunOptions configure a run. The zero value executes all reviews that are due.
type RunOptions struct {
	// DryRun discards the changes of the run. The run reports the same results as a real run would.
	DryRun bool
	// If Now is true, the run removes garbage immediately instead of waiting for grace periods.
	// Deleted images can then no longer be restored, and readers of their content fail.
	Now bool
	// IncludeExpired applies only if Now is true. It makes the run also remove the images that
	// retention rules deleted. Otherwise, these images remain restorable for their grace period.
	IncludeExpired bool
	// Rate is the maximum number of reviews per second; 0 means no limit.
	Rate int
	// Found, if not nil, is called for each object that is removed, condemned, or kept for now.
	Found func(Decision)
	// Progress, if not nil, is called with the number of finished reviews and the total number of
	// due reviews. Setting it makes the run count the due reviews first.
	Progress func(done, all int)
}

func (o RunOptions) mode() mode {
	switch {
	case !o.Now:
		return scheduled
	case o.IncludeExpired:
		return immediateWithExpired
	}
	return immediate
}

// Decision describes what garbage collection has decided to do with one manifest, blob, or upload.
type Decision struct {
	Done  string // Removed, Condemned, or Kept
	Kind  string // "manifest", "blob" or "upload"
	Name  string
	Bytes int64 // the size of a removed blob
	// Until is when garbage collection next checks the object. For a deleted manifest, it is the
	// time until which the manifest is guaranteed to be restorable.
	Until time.Time
}

// The possible values of Decision.Done.
const (
	Removed   = "removed"
	Condemned = "condemned" // marked for deletion; removed at the next check if it is still unreferenced
	Kept      = "kept"      // still needed, or restorable
)

// collection holds the state of one garbage collection run.
type collection struct {
	*Collector
	Result
	mode mode
	// finalMode differs from mode while an immediate run executes the due reviews as scheduled.
	finalMode mode
	// repositories and before limit the mode freeingQuota.
	repositories map[string]bool
	before       time.Time
	rate         *rate.Limiter // limits the reviews per second; nil means unlimited
	report       func(Decision)
	seen         map[string]bool // reviews that were executed in this run
	now          time.Time
	// removedManifests holds the keys of the manifests that were already reported as removed, so
	// that none is reported twice. Only immediate runs need it.
	removedManifests map[string]bool
	gate             *images.Gate
	usedBlobs        usedBlobs // nil until collectNow runs
	// deletedOrphans holds the timestamp of each deletion by deleteOrphan, by the manifest's key.
	deletedOrphans map[string]format.Timestamp
	// knowsDamage saves further calls of Records.Findings, each of which rereads the damaged data.
	knowsDamage bool

	// skips lets the run continue past unreadable records, and remembers the first such error. If
	// skips is nil, an unreadable record ends the run.
	skips *store.Skips
	// start is the time at which the run's final phase, collectNow, began. It is 0 until then.
	start format.Timestamp

	progress  func(done, all int) // RunOptions.Progress; may be nil
	done, all int                 // the numbers of finished and of due reviews, for progress
}

func (c *Collector) newCollection(m mode) *collection {
	return &collection{
		Collector: c, mode: m, finalMode: m, now: c.opt.Now(),
		gate: c.images.Gate(permit.Actor{Way: permit.Collection, Name: db.ByReview}),
		seen: make(map[string]bool), removedManifests: make(map[string]bool),
	}
}

// Run executes the reviews that are due, and removes unreferenced data. Clients may push and pull
// meanwhile, and several registries may call Run concurrently. Run removes nothing if a group does
// not answer, or if records are still being rebalanced between the nodes of a group. Its cost
// depends on the number of pushes and deletions, not on the size of the registry.
//
// Reviews are stored in lists, by the hour in which they are due. Each list is executed in that
// hour. To catch reviews that arrived late, the list is executed again after a grace period plus
// db.MaxReviewDelay, and is then removed. If a run is interrupted, the next run continues its work.
//
// A review that needs an unreadable record is postponed by a grace period. The run still executes
// the other reviews, and then returns an error that wraps store.ErrSkipped.
func (c *Collector) Run(ctx context.Context, opt RunOptions) (result Result, err error) {
	if !opt.DryRun {
		return c.run(ctx, opt)
	}
	err = c.dryRun(func(scratch *Collector) error {
		result, err = scratch.run(ctx, opt)
		return err
	})
	return result, err
}

func (c *Collector) run(ctx context.Context, opt RunOptions) (Result, error) {
	ctx = kv.Reclaim(ctx)
	r := c.newCollection(scheduled)
	r.finalMode = opt.mode()
	r.report = opt.Found
	r.progress = opt.Progress
	r.skips = new(store.Skips)
	if opt.Rate > 0 {
		r.rate = rate.NewLimiter(rate.Limit(opt.Rate), 1)
	}
	if err := c.records.VerifyBalanced(ctx); err != nil {
		return r.Result, fmt.Errorf("garbage collection: %w", err)
	}
	err := r.collectDue(ctx)
	if err == nil && r.finalMode.isImmediate() {
		// Reset these counters, because collectNow examines the same objects and counts them again.
		r.Condemned, r.Postponed = 0, 0
		r.mode = r.finalMode
		err = r.collectNow(ctx)
	}
	return r.Result, cmp.Or(err, r.skips.Err())
}

// collectDue does the work that has become due since the stored cursor.
func (r *collection) collectDue(ctx context.Context) error {
	cursor, err := r.readCursor(ctx)
	if err != nil {
		return err
	}
	settled := r.now.Add(-r.pushTimeout()) // Every push that began before this time has ended.
	if settled.After(cursor.orphansUntil) {
		if err := r.skips.Tolerate(r.removeOrphanedNames(ctx, cursor.orphansUntil, settled)); err != nil {
			return err
		}
		cursor.orphansUntil = settled
	}
	return r.runHours(ctx, cursor)
}

// runHours executes the reviews of each hour that is due for its first or its final pass. It stores
// its progress in the cursor, also after a failure.
func (r *collection) runHours(ctx context.Context, cursor reviewCursor) error {
	due := db.HourOf(r.now)
	final := db.HourOf(r.now.Add(-r.opt.Grace - db.MaxReviewDelay))
	needsPass := func(hour int64) bool { return hour > cursor.due || hour <= final }
	allGroups := len(r.records.Groups().IDs)
	if r.progress != nil {
		for hour, err := range r.reviewHours(ctx, allGroups, cursor.final, due) {
			if err == nil && needsPass(hour) {
				r.countReviews(ctx, hour)
			}
		}
	}
	for hour, err := range r.reviewHours(ctx, allGroups, cursor.final, due) {
		if err == nil && needsPass(hour) {
			err = r.runHour(ctx, hour, hour <= final)
		}
		if err != nil {
			ctx, cancel := r.db.Detach(ctx)
			defer cancel()
			err = errors.Join(err, r.writeCursor(ctx, cursor.advance(hour-1, min(hour, final))))
			return fmt.Errorf("garbage collection for %s: %w", format.StartOfHour(hour).UTC().Format("2006-01-02 15h"), err)
		}
	}
	return r.skips.Tolerate(r.writeCursor(ctx, cursor.advance(due, final)))
}

// reviewHours yields the hours in the given range for which reviews may be scheduled. At least
// requiredGroups groups must answer.
func (c *Collector) reviewHours(ctx context.Context, requiredGroups int, from, to int64) iter.Seq2[int64, error] {
	return c.records.Hours(ctx, requiredGroups, max(from, format.FirstHour(db.HourOf(c.opt.Now()))), to, db.ReviewLists)
}

// runHour executes the reviews that are due in the given hour. If removeLists is true, it then
// removes the lists that store these reviews.
func (r *collection) runHour(ctx context.Context, hour int64, removeLists bool) error {
	for shard := range db.ReviewShards {
		name := db.ReviewList(hour, shard)
		list, err := r.records.ListEverywhere(ctx, name)
		if err != nil && r.skips.Tolerate(err) == nil {
			// A replica of the list is unreadable, so fall back to a majority read. That read still
			// finds every review whose write was acknowledged. It can miss only the reviews of
			// requests that failed.
			list, err = r.records.List(ctx, name)
		}
		if kv.IsUnreadable(err) {
			continue
		}
		if err != nil {
			return err
		}
		due := &batcher{size: reviewBatch, process: func(reviews []db.Review) error { return r.reviewAll(ctx, reviews) }}
		for e := range list.ByAge() {
			r.done++
			review, ok := db.ParseReview(e.Name)
			if !ok || r.seen[e.Name] {
				continue
			}
			r.markSeen(e.Name)
			if err := due.add(review); err != nil {
				return err
			}
		}
		// Execute the last batch even if it is empty, because reviewAll also reports the progress.
		if err := r.reviewAll(ctx, due.reviews); err != nil {
			return err
		}
		if removeLists && !list.Empty() {
			if err := r.skips.Tolerate(r.records.RemoveList(ctx, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// wait blocks until the run's rate limit allows garbage collection to check another object.
func (r *collection) wait(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.rate == nil {
		return nil
	}
	return r.rate.Wait(ctx)
}

// maxSeen limits how many executed reviews a run remembers in order to skip duplicates. Repeating a
// review does no harm.
const maxSeen = 100_000

func (r *collection) markSeen(key string) {
	if len(r.seen) >= maxSeen {
		clear(r.seen)
	}
	r.seen[key] = true
}

// review checks whether an object is garbage, and if so, marks it for deletion or removes it. If a
// concurrent request changes the object, the compare-and-swap fails. That is not an error: the
// check is then postponed.
func (r *collection) review(ctx context.Context, review db.Review) error {
	err := r.wait(ctx)
	if err != nil {
		return err
	}
	switch review.Kind {
	case db.ReviewLink:
		err = r.reviewLink(ctx, review)
	case db.ReviewBlob:
		err = r.reviewBlob(ctx, review)
	case db.ReviewManifest:
		err = r.reviewManifest(ctx, review)
	case db.ReviewUpload:
		err = r.reviewUpload(ctx, review)
	case db.ReviewRemoval:
		err = r.reviewRemoval(ctx, review)
	}
	if errors.Is(err, kv.ErrStale) || errors.Is(err, db.ErrConflict) {
		return r.postpone(ctx, review)
	}
	if err != nil && r.skips.Tolerate(err) == nil {
		return r.postpone(ctx, review)
	}
	return err
}

// postpone keeps an object for now, and repeats its review after a grace period.
func (r *collection) postpone(ctx context.Context, review db.Review) error {
	return r.postponeUntil(ctx, review, r.opt.Now().Add(r.opt.Grace))
}

// postponeUntil is like postpone, but repeats the review soon after the given time.
func (r *collection) postponeUntil(ctx context.Context, review db.Review, until time.Time) error {
	r.Postponed++
	// collectNow executes reviews early, and leaves them in their lists. A later run will execute
	// this review again when it is due, so there is no need to reschedule it.
	if r.mode.isImmediate() {
		return nil
	}
	hour := r.db.ReviewHourAfter(until)
	// Do not report a kept upload here, because Collector.Pending does that.
	if review.Kind != db.ReviewUpload {
		r.reportDecision(Kept, review, 0, format.StartOfHour(hour))
	}
	return r.records.AppendAll(ctx, db.ReviewEntriesDueIn(hour, r.records.Now(), review))
}

// reschedule repeats the review after one grace period.
func (r *collection) reschedule(ctx context.Context, review db.Review) error {
	return r.db.ScheduleReviews(ctx, r.records.Now(), review)
}

// reportDecision tells the run's caller, through RunOptions.Found, whether an object was removed,
// marked for deletion, or kept.
func (r *collection) reportDecision(done string, review db.Review, bytes int64, until time.Time) {
	// A run with RunOptions.Now reports only removals, because its final phase (collectNow) may
	// still remove an object that is kept or marked for deletion at this point.
	isProvisional := r.finalMode.isImmediate() && done != Removed
	if r.report == nil || isProvisional {
		return
	}
	found := Decision{Done: done, Bytes: bytes, Until: until}
	switch review.Kind {
	case db.ReviewManifest:
		found.Kind, found.Name = "manifest", review.Repository+"@"+string(review.Digest)
	case db.ReviewLink:
		found.Kind, found.Name = "blob", review.Repository+"@"+string(review.Digest)
	case db.ReviewBlob:
		found.Kind, found.Name = "blob", string(review.Digest)
	case db.ReviewUpload:
		found.Kind, found.Name = "upload", review.Repository+"/"+review.Name
	default:
		return
	}
	r.report(found)
}

// FreeBy returns the time by which the space of deleted images will have been reclaimed.
// lastReviewDue is when the last pending review is due.
//
// The slowest case is an index, whose review deletes its platforms. Their links are then condemned,
// and removed a grace period later. The result does not allow for running images, or for a
// collection window.
func (c *Collector) FreeBy(lastReviewDue time.Time) time.Time {
	// Two reviews and the trash each wait for a full hour, and then for the next run.
	const rounding = 5 * timescale.Hour
	return lastReviewDue.Add(c.opt.Grace + c.records.Options().TrashGrace + rounding)
}

// runInterval is the average time between garbage collection runs. Each interval randomly differs
// from it by up to a third, so that several registries do not keep running at the same time.
const runInterval = timescale.Hour / 3

func nextPause() time.Duration { return runInterval*2/3 + rand.N(runInterval*2/3) }

// firstPause returns how long to wait after startup before the first run. It shortens the normal
// pause by sinceLastRun, the time since any registry last completed a run, so that a registry that
// restarts frequently still collects garbage.
func firstPause(sinceLastRun time.Duration) time.Duration {
	return max(runInterval/20, nextPause()-max(sinceLastRun, 0))
}

// PendingHours yields the hours for which reviews may still have to be executed.
func (c *Collector) PendingHours(ctx context.Context) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		r := c.newCollection(scheduled)
		cursor, err := r.readCursor(ctx)
		if err != nil {
			yield(0, err)
			return
		}
		due := db.HourOf(r.now)
		for hour, err := range c.reviewHours(ctx, c.records.Groups().Need, cursor.final, due) {
			if !yield(hour, err) {
				return
			}
		}
		for hour := due + 1; hour <= r.lastHour(cursor)+int64(db.MaxReviewDelay/timescale.Hour); hour++ {
			// Yield each future hour even if it has no reviews yet, because a review may be added
			// to it at any moment.
			if !yield(hour, nil) {
				return
			}
		}
	}
}

// WouldCollect returns what garbage collection would do now with the object that review names.
// Decision.Done is "" if it would do nothing.
func (c *Collector) WouldCollect(ctx context.Context, review db.Review) (would Decision, err error) {
	report := func(d Decision) {
		if d.Done != Kept {
			would = d
		}
	}
	err = c.dryRun(func(scratch *Collector) error {
		r := scratch.newCollection(scheduled)
		r.report = report
		return r.review(ctx, review)
	})
	return would, err
}
