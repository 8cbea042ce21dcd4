package gc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// EachPendingReview calls f for each review (scheduled check for garbage) that no run has executed
// yet. If kinds is not nil, it passes only reviews of these kinds. It may pass a review more than
// once. It holds at most one list of reviews in memory, because a list can have a hundred thousand
// entries while a large registry is imported.
func (c *Collector) EachPendingReview(ctx context.Context, kinds []db.ReviewKind, f func(db.Review) error) error {
	return (&collection{Collector: c, now: c.opt.Now()}).eachPendingReview(ctx, kinds, f)
}

// EachPendingBatch is like EachPendingReview, but passes only the selected reviews, and passes them
// in batches whose records can be read with one request. The function f must not keep the slice.
func (c *Collector) EachPendingBatch(ctx context.Context, kinds []db.ReviewKind, selected func(db.Review) bool, f func([]db.Review) error) error {
	batch := &batcher{process: f}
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
	cursor, err := (&collection{Collector: r.Collector, now: r.opt.Now()}).readCursor(ctx)
	if err != nil {
		return err
	}
	for hour, err := range r.reviewHours(ctx, r.records.Groups().Need, cursor.due+1, r.db.NextReviewHour()) {
		if err != nil {
			return err
		}
		if err := r.eachReviewDueIn(ctx, hour, kinds, f); err != nil {
			return err
		}
	}
	return nil
}

// eachReviewDueIn calls f for the reviews (scheduled checks for garbage) of the given kinds that
// are due in the given hour.
func (r *collection) eachReviewDueIn(ctx context.Context, hour int64, kinds []db.ReviewKind, f func(db.Review) error) error {
	scan := r.records.ScanList
	// A run that ignores grace periods schedules new reviews while it reads these lists. Use a scan
	// that skips the entries that are added in the meantime.
	if r.immediate {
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
				return f(review)
			}
			return nil
		})
		if err := r.skips.Tolerate(err); err != nil {
			return err
		}
	}
	return nil
}

// batcher collects reviews (scheduled checks for garbage), so that the records of many reviews are
// read with one request.
type batcher struct {
	process func([]db.Review) error
	reviews []db.Review
}

func (b *batcher) add(review db.Review) error {
	b.reviews = append(b.reviews, review)
	if len(b.reviews) < reviewBatch {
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

// manifestReader returns a batcher for reviews (scheduled checks for garbage) of manifests. The
// batcher reads the manifests' records in batches, and calls f with each review and its manifest's
// record.
func (c *Collector) manifestReader(ctx context.Context, f func(db.Review, *format.Record)) *batcher {
	return &batcher{process: func(reviews []db.Review) error {
		keys := make([]string, len(reviews))
		for i, review := range reviews {
			keys[i] = db.ManifestKey(review.Repository, review.Digest)
		}
		records, err := c.records.ReadAll(ctx, keys...)
		for i, rec := range records {
			f(reviews[i], rec)
		}
		return err
	}}
}

// Pending counts the reviews (scheduled checks for garbage) that are not due yet. If found is not
// nil, Pending also reads their objects, and calls found for each restorable manifest and
// unfinished upload.
func (c *Collector) Pending(ctx context.Context, found func(Decision)) (reviews int, first, last time.Time, err error) {
	r := &collection{Collector: c, report: found, seen: make(map[string]bool), now: c.opt.Now()}
	manifests := c.manifestReader(ctx, func(review db.Review, rec *format.Record) {
		if db.Restorable(rec) {
			r.reportDecision(Kept, review, 0, c.db.RestorableUntil(rec))
		}
	})
	for hour := db.HourOf(r.now) + 1; hour <= c.db.NextReviewHour(); hour++ {
		err := r.eachReviewDueIn(ctx, hour, nil, func(review db.Review) error {
			key := review.Encode()
			if r.seen[key] {
				return nil
			}
			r.markSeen(key)
			reviews++
			last = format.StartOfHour(hour)
			if first.IsZero() {
				first = last
			}
			switch {
			case found != nil && review.Kind == db.ReviewManifest:
				return manifests.add(review)
			case found != nil && review.Kind == db.ReviewUpload:
				return r.reportUnfinished(ctx, review)
			}
			return nil
		})
		if err != nil {
			return reviews, first, last, err
		}
	}
	return reviews, first, last, manifests.flush()
}

// LastReviewDue returns when the last pending review (scheduled check for garbage) becomes due, or
// the zero time if all reviews are due. Unlike Pending, it stops at the first review that it finds.
func (c *Collector) LastReviewDue(ctx context.Context) (time.Time, error) {
	r, found := &collection{Collector: c, now: c.opt.Now()}, errors.New("found a review")
	for hour := c.db.NextReviewHour(); hour > db.HourOf(r.now); hour-- {
		switch err := r.eachReviewDueIn(ctx, hour, nil, func(db.Review) error { return found }); {
		case errors.Is(err, found):
			return format.StartOfHour(hour), nil
		case err != nil:
			return time.Time{}, err
		}
	}
	return time.Time{}, nil
}

// reportUnfinished reads the upload that review names. If a client can still resume the upload, it
// reports the upload to the run's caller with the decision Kept.
func (r *collection) reportUnfinished(ctx context.Context, review db.Review) error {
	rec, err := r.records.Read(ctx, db.UploadKey(review.Name))
	if err == nil && rec != nil && rec.State == format.StateOpen {
		u := r.unfinished(review, rec)
		r.reportDecision(Kept, review, u.Bytes, u.Expires)
	}
	return err
}
