package gc

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These constants are exported for tests.
const (
	PendingUseTimeout = db.PendingUseTimeout
	MinUploadIdle     = minUploadIdle
)

func (c *Collector) Lease(ctx context.Context, holder string) (bool, error) {
	return c.takeLease(ctx, c.newLease(holder))
}

func (c *Collector) FreeSpace(ctx context.Context) (uploads int, bytes int64, err error) {
	return c.freeSpace(ctx)
}

// SetCursor marks all review lists before now as processed.
func (c *Collector) SetCursor(ctx context.Context, now time.Time) error {
	hour := now.Unix() / 3600
	return c.newCollection(scheduled).writeCursor(ctx, reviewCursor{due: hour, final: hour})
}

// GarbageInParts exposes the partitions of Garbage.
func (c *Collector) GarbageInParts(ctx context.Context, partitionReviews int, exact bool) (Garbage, error) {
	return c.garbage(ctx, countOnce, partitionReviews, exact)
}

// NeededAtOnce returns the number of pending reviews that the fast path (areNeeded) skips. It also
// returns the skipped reviews that would in fact have changed something.
func (c *Collector) NeededAtOnce(ctx context.Context) (decided int, wrong []db.Review, err error) {
	var reviews []db.Review
	if err := c.EachPendingReview(ctx, nil, func(review db.Review) error { reviews = append(reviews, review); return nil }); err != nil {
		return 0, nil, err
	}
	r := c.newCollection(scheduled)
	for i, needed := range r.areNeeded(ctx, reviews) {
		if !needed {
			continue
		}
		decided++
		r.Result = Result{}
		if err := r.review(ctx, reviews[i]); err != nil {
			return decided, wrong, err
		}
		if r.Result != (Result{}) {
			wrong = append(wrong, reviews[i])
		}
	}
	return decided, wrong, nil
}

// DropPullTime runs the last step of a manifest's review.
func (c *Collector) DropPullTime(ctx context.Context, repository string, m *db.Manifest) error {
	return c.newCollection(scheduled).dropPullTime(ctx, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: m.Digest})
}

func (c *Collector) RecordGrace(ctx context.Context) error { return c.recordGrace(ctx) }
