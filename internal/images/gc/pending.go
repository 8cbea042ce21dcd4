package gc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// EachPendingReview calls f for each review that no run has executed yet. If kinds is not nil, it
// passes only reviews of these kinds. It may pass a review more than once. It holds at most one
// list of reviews in memory, because a list can have a hundred thousand entries while a large
// registry is imported.
func (c *Collector) EachPendingReview(ctx context.Context, kinds []db.ReviewKind, f func(db.Review) error) error {
	return c.newCollection(scheduled).eachPendingReview(ctx, kinds, f)
}

// EachPendingBatch is like EachPendingReview, but passes only the selected reviews, and passes them
// in batches whose records can be read with one request. The function f must not keep the slice.
func (c *Collector) EachPendingBatch(ctx context.Context, kinds []db.ReviewKind, selected func(db.Review) bool, f func([]db.Review) error) error {
	batch := &batcher{size: store.BulkReads, process: f}
	err := c.EachPendingReview(ctx, kinds, func(review db.Review) error {
		if !selected(review) {
			return nil
		}
		return batch.add(review)
	})
	if err != nil {
		return err
	}
	return batch.flush()
}

func (r *collection) eachPendingReview(ctx context.Context, kinds []db.ReviewKind, f func(db.Review) error) error {
	cursor, err := r.newCollection(scheduled).readCursor(ctx)
	if err != nil {
		return err
	}
	for hour, err := range r.reviewHours(ctx, r.records.Groups().Need, cursor.due+1, r.lastHour(cursor)) {
		if err != nil {
			return err
		}
		if err := r.eachEntryDueIn(ctx, hour, kinds, func(_ format.ListEntry, review db.Review) error { return f(review) }); err != nil {
			return err
		}
	}
	return nil
}

// eachEntryDueIn calls f for the reviews of the given kinds that are due in the given hour.
func (r *collection) eachEntryDueIn(ctx context.Context, hour int64, kinds []db.ReviewKind, f func(format.ListEntry, db.Review) error) error {
	scan := r.records.ScanList
	// collectNow schedules new reviews while it reads these lists. ScanSnapshot hides the entries
	// that are added during the scan.
	if r.mode.isImmediate() {
		scan = r.records.ScanSnapshot
	}
	for _, list := range db.ReviewLists(hour) {
		err := scan(ctx, list, func(e format.ListEntry) error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if e.Name == "" || kinds != nil && !slices.Contains(kinds, db.ReviewKind(e.Name[0])) {
				return nil
			}
			if review, ok := db.ParseReview(e.Name); ok {
				return f(e, review)
			}
			return nil
		})
		if err := r.skips.Tolerate(err); err != nil {
			return err
		}
	}
	return nil
}

// batcher collects reviews, so that the records of many reviews are read with one request.
type batcher struct {
	size    int // the number of reviews in a full batch
	process func([]db.Review) error
	reviews []db.Review
}

func (b *batcher) add(review db.Review) error {
	b.reviews = append(b.reviews, review)
	if len(b.reviews) < b.size {
		return nil
	}
	return b.flush()
}

// flush passes the reviews that have been collected so far to b.process, and starts a new batch.
func (b *batcher) flush() error {
	reviews := b.reviews
	b.reviews = b.reviews[:0]
	if len(reviews) == 0 {
		return nil
	}
	return b.process(reviews)
}

// recordReader returns a batcher for reviews of manifests or uploads. The batcher reads their
// records in batches, and calls f with each review and its record.
func (c *Collector) recordReader(ctx context.Context, f func(db.Review, *format.Record)) *batcher {
	return &batcher{size: store.BulkReads, process: func(reviews []db.Review) error {
		keys := make([]string, len(reviews))
		for i, review := range reviews {
			keys[i] = recordKey(review)
		}
		return c.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
			f(reviews[i], rec)
			return nil
		})
	}}
}

// Pending counts the reviews that are not due yet. If found is not nil, Pending also reads their
// objects, and calls found for each restorable manifest and unfinished upload.
func (c *Collector) Pending(ctx context.Context, found func(Decision)) (reviews int, first, last time.Time, err error) {
	r := c.newCollection(scheduled)
	r.report = found
	manifests := c.recordReader(ctx, func(review db.Review, rec *format.Record) {
		if db.Restorable(rec) {
			r.reportDecision(Kept, review, 0, c.db.RestorableUntil(rec))
		}
	})
	uploads := c.recordReader(ctx, func(review db.Review, rec *format.Record) {
		if isOpen(rec) {
			u := r.unfinished(review, rec)
			r.reportDecision(Kept, review, u.Bytes, u.Expires)
		}
	})
	cursor, err := r.readCursor(ctx)
	if err != nil {
		return 0, first, last, err
	}
	for hour := db.HourOf(r.now) + 1; hour <= r.lastHour(cursor); hour++ {
		err := r.eachEntryDueIn(ctx, hour, nil, func(e format.ListEntry, review db.Review) error {
			last = format.StartOfHour(hour)
			if r.seen[e.Name] {
				return nil
			}
			r.markSeen(e.Name)
			reviews++
			if first.IsZero() {
				first = last
			}
			switch {
			case found != nil && review.Kind == db.ReviewManifest:
				return manifests.add(review)
			case found != nil && review.Kind == db.ReviewUpload:
				return uploads.add(review)
			}
			return nil
		})
		if err != nil {
			return reviews, first, last, err
		}
	}
	return reviews, first, last, cmp.Or(uploads.flush(), manifests.flush())
}

// LastReviewDue returns when the last pending review becomes due, or the zero time if all reviews
// are already due. It is cheaper than Pending, because it searches backward from the latest hour,
// and stops at the first review that it finds.
func (c *Collector) LastReviewDue(ctx context.Context) (time.Time, error) {
	r, found := c.newCollection(scheduled), errors.New("found a review")
	cursor, err := r.readCursor(ctx)
	if err != nil {
		return time.Time{}, err
	}
	for hour := r.lastHour(cursor); hour > db.HourOf(r.now); hour-- {
		switch err := r.eachEntryDueIn(ctx, hour, nil, func(format.ListEntry, db.Review) error { return found }); {
		case errors.Is(err, found):
			return format.StartOfHour(hour), nil
		case err != nil:
			return time.Time{}, err
		}
	}
	return time.Time{}, nil
}
