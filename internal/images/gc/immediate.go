package gc

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// collectNow immediately removes the garbage that would otherwise wait for the end of a grace
// period: deleted manifests, and the data that only these manifests need. Every group must be
// reachable. It keeps an object with a recent back-reference, because the reference may still be
// written. It also keeps a recently pushed layer until a manifest has referred to the layer.
//
// A client that has just found a layer in this registry, but has not pushed its manifest yet, may
// have to push the layer again.
//
// Manifests that are deleted after collectNow has started remain restorable. The run therefore ends
// even if clients keep deleting manifests.
func (r *collection) collectNow(ctx context.Context) error {
	r.immediate = true
	// Read the reviews only to advance the logical clock. The start time is then later than all
	// earlier deletions, even if the registry that wrote them has a clock that is ahead.
	if err := r.eachPendingReview(ctx, nil, func(db.Review) error { return nil }); err != nil {
		return err
	}
	r.start = r.records.Now()
	p := &purge{collection: r, request: Purge{By: collectorActor}, gentle: r.only != nil}
	// Repeat until nothing changes, because deleting an index orphans its children, and deleting a
	// child orphans its attachments.
	for before := -1; before != r.Manifests+r.Erased; {
		before = r.Manifests + r.Erased
		if err := r.eachReview(ctx, db.ReviewManifest, func(review db.Review) error { return r.review(ctx, review) }); err != nil {
			return err
		}
	}
	err := r.eachReview(ctx, db.ReviewLink, func(review db.Review) error {
		p.request.Repository = review.Repository
		rec, err := r.records.Read(ctx, db.LinkKey(review.Repository, review.Digest))
		if err != nil {
			return err
		}
		if rec == nil || rec.State == format.StateTombstone {
			return r.countPurged(p, review, p.removeContent(ctx, review.Digest))
		}
		awaited, err := r.awaitsManifest(ctx, review)
		if err != nil {
			return err
		}
		if awaited {
			r.Postponed++
			return nil
		}
		_, err = p.removeBlob(ctx, review.Digest)
		return r.countPurged(p, review, err)
	})
	if err != nil || r.only != nil { // quotas count neither unlinked blobs nor uploads
		return err
	}
	err = r.eachReview(ctx, db.ReviewBlob, func(review db.Review) error {
		p.request.Repository = ""
		return r.countPurged(p, review, p.removeContent(ctx, review.Digest))
	})
	if err != nil {
		return err
	}
	return r.eachReview(ctx, db.ReviewUpload, func(review db.Review) error {
		rec, err := r.records.Read(ctx, db.UploadKey(review.Name))
		if err != nil || rec == nil || rec.State != format.StateOpen || !r.isIdle(rec) {
			return err
		}
		return r.review(ctx, review)
	})
}

// eachReview calls f once for each pending review of a kind, unless its object is certainly in use.
func (r *collection) eachReview(ctx context.Context, kind db.ReviewKind, f func(db.Review) error) error {
	clear(r.seen)
	batch := &batcher{process: func(reviews []db.Review) error {
		for i, needed := range r.areNeeded(ctx, reviews) {
			if needed {
				continue
			}
			if err := r.skips.Tolerate(f(reviews[i])); err != nil {
				return err
			}
		}
		return nil
	}}
	err := r.eachPendingReview(ctx, []db.ReviewKind{kind}, func(review db.Review) error {
		review.Content = format.ContentID{}
		key := review.Encode()
		if r.seen[key] || r.only != nil && !r.only[review.Repository] {
			return nil
		}
		r.markSeen(key)
		return batch.add(review)
	})
	if err != nil {
		return err
	}
	return batch.flush()
}

// awaitsManifest reports whether a blob was pushed recently and no manifest of the repository has
// referred to it since. It adds such a blob to Result.Awaited.
func (r *collection) awaitsManifest(ctx context.Context, review db.Review) (bool, error) {
	until, err := r.db.AwaitedUntil(ctx, review.Repository, review.Digest, r.records.ListEverywhere)
	if err != nil || until.IsZero() {
		return false, err
	}
	blob, err := r.records.Read(ctx, db.BlobKey(review.Digest))
	if err == nil && blob != nil {
		r.Awaited.Add(blob.Size(), until)
	}
	return true, err
}

// countPurged adds the result of a purge to the result of the garbage collection run.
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
	p.result = Purged{}
	return err
}

// withinGrace reports whether less than a grace period has passed since ts. It is always false
// while the run ignores grace periods.
func (r *collection) withinGrace(ts format.Timestamp) bool {
	return !r.immediate && ts.Time().Add(r.opt.Grace).After(r.now)
}

// staysRestorable reports whether a deleted manifest must remain restorable.
func (r *collection) staysRestorable(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	if r.withinGrace(rec.Mtime) {
		return true, nil
	}
	return r.spared(ctx, repository, d, rec)
}

// spared reports whether a manifest keeps its grace period although the run ignores grace periods.
// This applies to manifests that a retention rule deleted: no user chose to delete them, so their
// owner needs time to notice. It also applies to images that an environment reports as running, and
// to manifests that were deleted during the run.
func (r *collection) spared(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	if r.deletedMeanwhile(rec) {
		return true, nil
	}
	if !db.Restorable(rec) || !r.db.RestorableUntil(rec).After(r.now) {
		return false, nil
	}
	// Only immediate garbage collection keeps running images. A purge, which also calls this
	// method, removes them.
	if r.immediate {
		if runs, err := r.running.Protects(ctx, r.images, repository, d); err != nil || runs {
			return runs, err
		}
	}
	if !r.sparesExpired {
		return false, nil
	}
	if db.Expired(rec) {
		return true, nil
	}
	by, _, err := r.images.DeletedBy(ctx, repository, d, rec) // earlier releases named the rule only in the tags
	return db.IsRuleActor(by), err
}

// deletedMeanwhile reports whether another request has deleted a manifest, or has begun to, since
// collectNow started.
func (r *collection) deletedMeanwhile(rec *format.Record) bool {
	if r.start == 0 || rec == nil || rec.Mtime <= r.start || r.removedManifests[rec.Name] {
		return false
	}
	return rec.State == format.StateDeleted || rec.State == format.StateDeleting
}

// sparedTag reports whether the manifest d must be kept so that the tag t, which a retention rule
// deleted, can be restored. This case arises because a rule deletes only the tag, not the manifest,
// as long as an index needs the manifest.
func (r *collection) sparedTag(t *db.Tag, d digest.Digest) bool {
	expired := t.Digest == "" && db.IsRuleActor(t.By) && len(t.History) > 0 && t.History[0].Digest == d
	return r.sparesExpired && expired && t.Set.Add(r.opt.Grace).After(r.now)
}

// mayArrive reports whether a push that added a back-reference at the given time may still be in
// progress. A push first adds the back-reference, and only later writes the record that holds the
// reference.
func (r *collection) mayArrive(announced format.Timestamp) bool {
	if r.immediate {
		return announced.Time().Add(min(db.PendingUseTimeout, r.opt.Grace)).After(r.now)
	}
	return r.db.MayArrive(announced)
}
