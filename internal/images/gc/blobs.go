package gc

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file reviews links and blobs.
//
// A client that finds a layer with HEAD skips its upload, and has half a grace period to push its
// manifest. An unused link is served for half a grace period after it was condemned, and for a
// whole one after its last upload (images.Store.Blob). Its removal therefore waits half a grace
// period longer than both. That wait runs alongside the restore period of a deleted manifest,
// because an undelete revives condemned links.

// reviewLink removes a blob from a repository if no manifest of that repository needs it. This
// takes two reviews. The first condemns the link, and the second removes the link.
func (r *collection) reviewLink(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.LinkKey(review.Repository, review.Digest))
	if err != nil {
		return err
	}
	if !rec.Exists() {
		review := db.Review{Kind: db.ReviewBlob, Digest: review.Digest}
		if key := review.Encode(); !r.seen[key] {
			r.markSeen(key)
			err = r.reviewBlob(ctx, review)
		}
		return err
	}
	u, err := r.findUses(ctx, objectOf(review))
	if err != nil {
		return err
	}
	if u.isKeeperDeleted {
		return r.postpone(ctx, review) // The erasure of a manifest schedules no review of its links.
	}
	if u.keeper != "" {
		// A link that is in use can stay condemned: it is served, and the next push revives it.
		return nil
	}
	due, err := r.nextStepOfLink(ctx, review, rec, u)
	switch {
	case err != nil:
		return err
	case due.After(r.now):
		return r.postponeUntil(ctx, review, due)
	case db.Visible(rec):
		return r.condemnLink(ctx, review, rec)
	}
	// After a downtime, the reviews of the deleted manifests may be outstanding. They come first,
	// because they restore a manifest that still has a tag, which revives the link.
	for _, d := range u.manifests {
		if err := r.reviewManifest(ctx, db.Review{Kind: db.ReviewManifest, Repository: review.Repository, Digest: d}); err != nil {
			return err
		}
	}
	return r.removeCondemnedLink(ctx, review, rec)
}

// nextStepOfLink returns when an unused link may be condemned or, if it is condemned, removed.
func (r *collection) nextStepOfLink(ctx context.Context, review db.Review, link *format.Record, u uses) (time.Time, error) {
	// Uploading a blob again renews its back-reference to the repository, but not the link's Mtime.
	backrefs, err := r.records.ListEverywhere(ctx, db.BlobBackrefList(review.Digest))
	if err != nil {
		return time.Time{}, err
	}
	upload, _ := backrefs.Get(review.Repository)
	grace := format.Timestamp(r.opt.Grace)
	announced := u.pushed.Announced()
	if !db.Visible(link) {
		return (max(link.Mtime, upload.Timestamp+grace/2, announced, u.deleted) + grace).Time(), nil
	}
	// The mark hides the link, so the mark itself must wait for a recent upload.
	return max(link.Mtime+grace/2, upload.Timestamp+grace/2, announced+grace).Time(), nil
}

// condemnLink marks an unused link for deletion, and schedules its removal.
func (r *collection) condemnLink(ctx context.Context, review db.Review, rec *format.Record) error {
	r.Condemned++
	r.reportDecision(Condemned, review, 0, format.StartOfHour(r.db.NextReviewHour()))
	if err := r.reschedule(ctx, review); err != nil {
		return err
	}
	return r.condemn(ctx, rec)
}

// removeCondemnedLink removes a link, and then its blob if no other repository links to the blob.
func (r *collection) removeCondemnedLink(ctx context.Context, review db.Review, rec *format.Record) error {
	same, err := r.records.Unanimous(ctx, rec)
	if err != nil {
		return cmp.Or(err, r.postpone(ctx, review))
	}
	if !same {
		return r.postpone(ctx, review)
	}
	r.Links++
	r.reportDecision(Removed, review, 0, time.Time{})
	// The blob's review is also scheduled, in case this run is interrupted.
	blob := db.Review{Kind: db.ReviewBlob, Digest: review.Digest}
	if err := r.reschedule(ctx, blob); err != nil {
		return err
	}
	if err := r.records.CheckHealthy(ctx); err != nil {
		return err
	}
	gone := purgedBy(db.Tombstone(rec, r.records.Now()), db.ByReview)
	if err := r.replaceWithTombstone(ctx, rec, gone); err != nil {
		return err
	}
	item := db.QuotaItem{Kind: db.ItemBlob, Repository: review.Repository, Digest: review.Digest}
	if err := r.db.RemoveFromLedgers(ctx, item, gone.Timestamp); err != nil {
		return err
	}
	return r.reviewBlob(ctx, blob)
}

// reviewBlob removes a blob if no repository links to it. No client can see such a blob, so its
// removal follows its mark at once.
func (r *collection) reviewBlob(ctx context.Context, review db.Review) error {
	rec, err := r.condemnUnused(ctx, recordKey(review), func(rec *format.Record) (bool, error) { return r.isBlobDue(ctx, review, rec) })
	if errors.Is(err, db.ErrConflict) {
		return r.postponeUntil(ctx, review, r.now)
	}
	if err != nil {
		return err
	}
	if rec == nil {
		return nil
	}
	same, err := r.records.Unanimous(ctx, rec)
	if err != nil {
		return cmp.Or(err, r.postponeUntil(ctx, review, r.now))
	}
	if !same {
		return r.postponeUntil(ctx, review, r.now)
	}
	r.Blobs++
	r.Bytes += rec.Size()
	r.reportDecision(Removed, review, rec.Size(), time.Time{})
	return r.remove(ctx, rec)
}

// isBlobDue reports whether a blob can be removed. It postpones the review if a push or an undelete
// may still link the blob.
func (r *collection) isBlobDue(ctx context.Context, review db.Review, rec *format.Record) (bool, error) {
	u, err := r.findUses(ctx, objectOf(review))
	if err != nil {
		return false, err
	}
	if u.keeper != "" {
		return false, nil
	}
	last := max(u.pushed.Announced(), u.deleted)
	if !db.Revivable(rec) {
		last = max(last, rec.Mtime)
	}
	if r.withinGrace(last) {
		return false, r.postponeUntil(ctx, review, last.Time().Add(r.opt.Grace))
	}
	return true, nil
}
