package gc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// collectNow removes garbage without waiting for grace periods: deleted manifests, and the data
// that only these manifests need. Every group must be reachable.
//
// To protect pushes in progress, it keeps objects with a recent back-reference, and recently pushed
// layers that no manifest has referred to yet. It cannot protect a client that has skipped a
// layer's upload because the layer already existed. If collectNow removes that layer before the
// manifest arrives, the client has to push the layer again.
//
// Manifests that other requests delete after collectNow has started remain restorable. collectNow
// therefore ends even if clients keep deleting manifests.
func (r *collection) collectNow(ctx context.Context) error {
	// r.start must be later than every past deletion, even if the deleting registry's clock is
	// ahead of ours. Every deletion has scheduled a review, and reading that review advances our
	// logical clock past the review's timestamp. So read all pending reviews before taking the
	// time.
	if err := r.eachPendingReview(ctx, nil, func(db.Review) error { return nil }); err != nil {
		return err
	}
	r.start = r.records.Now()
	// Repeat until nothing changes, because deleting an index orphans its children, and deleting a
	// child orphans its attachments.
	for before := -1; before != r.Manifests+r.Erased; {
		before = r.Manifests + r.Erased
		r.usedBlobs = make(usedBlobs) // The previous pass may have deleted manifests.
		if err := r.eachReview(ctx, db.ReviewManifest, func(review db.Review) error { return r.review(ctx, review) }); err != nil {
			return err
		}
	}
	err := r.eachBatch(ctx, db.ReviewLink, func(reviews []db.Review) error { return r.removeLinks(ctx, reviews) })
	if err != nil {
		return err
	}
	// Uploads, and blobs that are in no repository, count towards no quota.
	if r.mode == freeingQuota {
		return nil
	}
	err = r.eachReview(ctx, db.ReviewBlob, func(review db.Review) error {
		p := r.newPurge("")
		return r.countPurged(p, review, p.removeContent(ctx, review.Digest))
	})
	if err != nil {
		return err
	}
	return r.eachReview(ctx, db.ReviewUpload, func(review db.Review) error {
		rec, err := r.records.Read(ctx, db.UploadKey(review.Name))
		if err != nil {
			return err
		}
		if rec == nil || rec.State != format.StateOpen || !r.isIdle(rec) {
			return nil
		}
		return r.review(ctx, review)
	})
}

func (r *collection) newPurge(repository string) *purge {
	return &purge{collection: r, repository: repository}
}

// eachReview is like eachBatch, but passes the reviews one by one.
func (r *collection) eachReview(ctx context.Context, kind db.ReviewKind, f func(db.Review) error) error {
	return r.eachBatch(ctx, kind, func(reviews []db.Review) error {
		for _, review := range reviews {
			if err := r.skips.Tolerate(f(review)); err != nil {
				return err
			}
		}
		return nil
	})
}

// eachBatch passes each pending review of the given kind to f once. It skips the reviews whose
// object is certainly still in use, or already removed.
func (r *collection) eachBatch(ctx context.Context, kind db.ReviewKind, f func([]db.Review) error) error {
	clear(r.seen)
	garbage := &batcher{size: reviewBatch, process: func(reviews []db.Review) error { return f(r.withoutRemoved(ctx, reviews)) }}
	batch := &batcher{size: reviewBatch, process: func(reviews []db.Review) error {
		for i, needed := range r.areNeeded(ctx, reviews) {
			if needed {
				continue
			}
			if err := garbage.add(reviews[i]); err != nil {
				return err
			}
		}
		return nil
	}}
	err := r.eachPendingReview(ctx, []db.ReviewKind{kind}, func(review db.Review) error {
		review.Content = format.ContentID{}
		key := review.Encode()
		isExcluded := r.mode == freeingQuota && !r.repositories[review.Repository]
		if isExcluded || r.seen[key] || r.usedBlobs.has(review) {
			return nil
		}
		r.markSeen(key)
		return batch.add(review)
	})
	if err != nil {
		return err
	}
	if err := batch.flush(); err != nil {
		return err
	}
	return garbage.flush()
}

// withoutRemoved drops the reviews whose records are tombstones in all groups. Reviews stay pending
// after an immediate run, and after an upload has finished, so there are many of these.
func (r *collection) withoutRemoved(ctx context.Context, reviews []db.Review) []db.Review {
	var keys []string
	for _, review := range reviews {
		keys = append(keys, removableKeys(review)...)
	}
	found, err := r.records.ReadSame(ctx, keys, nil)
	if err != nil {
		return reviews // executing them reports the error
	}
	mayExist := func(key string) bool { return found.Records[key] == nil || found.Records[key].Exists() }
	return slices.DeleteFunc(reviews, func(review db.Review) bool { return !slices.ContainsFunc(removableKeys(review), mayExist) })
}

// removableKeys returns the records that collectNow can remove for a review.
func removableKeys(review db.Review) []string {
	if review.Kind == db.ReviewLink {
		return []string{recordKey(review), db.BlobKey(review.Digest)}
	}
	return []string{recordKey(review)}
}

// countPurged adds the results of the purge p to the run's counters. err is the error that the
// purge returned. If err is ErrPushInProgress, countPurged counts the object as postponed and
// returns nil. Otherwise, it returns err.
func (r *collection) countPurged(p *purge, review db.Review, err error) error {
	if errors.Is(err, ErrPushInProgress) {
		r.Postponed++
		err = nil
	}
	r.Links += len(p.result.Blobs)
	r.Blobs += len(p.result.Gone)
	r.Bytes += p.result.Bytes
	if len(p.result.Gone) > 0 {
		r.reportDecision(Removed, review, p.result.Bytes, time.Time{})
	}
	return err
}
