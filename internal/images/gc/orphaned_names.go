package gc

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Each tag has a record, and an entry in its repository's tag list. A push adds the entry before it
// writes the record, and a deletion removes the record before the entry. The list therefore never
// misses a tag. However, a crash between the two steps leaves an orphaned name: an entry without a
// record.
//
// The collector finds orphaned names without checking every tag. A push or deletion schedules a
// review of the manifest before it changes the manifest's tags. It is therefore enough to check the
// tags of manifests with a pending review. The collector does not wait until these reviews are due.

// removeOrphanedNames removes the orphaned names (entries whose tag does not exist) that
// interrupted pushes and deletions left in the tag lists during the given time range.
func (r *collection) removeOrphanedNames(ctx context.Context, from, to time.Time) error {
	since, until := format.Timestamp(from.UnixNano()), format.Timestamp(to.UnixNano())
	seen := make(map[string]bool)
	manifests := &batcher{size: store.BulkReads, process: func(reviews []db.Review) error {
		for i, intact := range r.db.AllTagsExist(ctx, reviews) {
			if intact {
				continue
			}
			if err := r.skips.Tolerate(r.removeOrphanedNamesOf(ctx, reviews[i], until)); err != nil {
				return err
			}
		}
		return nil
	}}
	for hour := db.HourOf(from.Add(r.opt.Grace)) + 1; hour <= r.db.NextReviewHour(); hour++ {
		err := r.eachEntryDueIn(ctx, hour, []db.ReviewKind{db.ReviewManifest}, func(e format.ListEntry, review db.Review) error {
			if e.Timestamp < since || e.Timestamp >= until || seen[e.Name] {
				return nil
			}
			if len(seen) >= maxSeen {
				clear(seen)
			}
			seen[e.Name] = true
			return manifests.add(review)
		})
		if err != nil {
			return err
		}
	}
	return manifests.flush()
}

// removeOrphanedNamesOf checks the tags in the back-references of the manifest under review. If
// such a tag does not exist, it removes the tag's entry from the repository's tag list. It keeps
// entries that were added at or after until, because their push may still be in progress.
func (r *collection) removeOrphanedNamesOf(ctx context.Context, review db.Review, until format.Timestamp) error {
	names, err := r.db.TagsEverSet(ctx, review.Repository, review.Digest)
	if err != nil {
		return err
	}
	for _, tag := range slices.Sorted(slices.Values(names)) {
		tags, err := r.records.List(ctx, db.TagsList(review.Repository))
		if err != nil {
			return err
		}
		if e, ok := tags.Get(tag); ok && !e.Dropped() && db.Announced(&e) < until {
			if err := r.db.RemoveTagName(ctx, review.Repository, e); err != nil {
				return err
			}
		}
	}
	return nil
}

// pushTimeout returns the longest time that a push can last after adding a list entry, plus an
// allowance for clock skew. If an entry is older than this, the push that added it has ended.
func (c *Collector) pushTimeout() time.Duration { return c.opt.Timeout + format.MaxAhead }

// orphanedNamesDelay is how long a registry waits after startup, in addition to pushTimeout, before
// it removes the tag list entries whose tags do not exist.
const orphanedNamesDelay = timescale.Hour / 360

// removeOrphanedNamesAfterStart removes the tag list entries whose tags do not exist. It does so
// soon after startup instead of waiting for the next run, because a crash leaves such entries, and
// this registry may be restarting after a crash.
func (c *Collector) removeOrphanedNamesAfterStart(ctx context.Context) {
	if sleep.For(ctx, c.pushTimeout()+orphanedNamesDelay) != nil {
		return
	}
	ctx = kv.Reclaim(ctx)
	r := c.newCollection(scheduled)
	cursor, err := r.readCursor(ctx)
	if err == nil {
		err = r.removeOrphanedNames(ctx, cursor.orphansUntil, r.now.Add(-c.pushTimeout()))
	}
	if err != nil && ctx.Err() == nil {
		c.opt.Logger.Debug("cannot remove orphaned names of tags; the next garbage collection will try again", "error", err)
	}
}
