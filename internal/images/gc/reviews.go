package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// reviewRemoval cleans up after a repository was removed. A removal leaves two things for undelete:
// a record that describes the removal, and a list of what was removed. reviewRemoval deletes both
// once the repository can no longer be restored.
func (r *collection) reviewRemoval(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.RemovalKey(review.Repository))
	if err != nil {
		return err
	}
	if db.Visible(rec) {
		last, err := db.ParseRemoval(review.Repository, rec)
		switch {
		case err != nil:
			return err
		case last.ID() == review.Name && r.withinGrace(rec.Mtime):
			return r.postpone(ctx, review)
		case last.ID() == review.Name:
			if err := r.records.RemoveList(ctx, db.RemovedList(review.Repository, review.Name)); err != nil {
				return err
			}
			return r.remove(ctx, rec)
		}
	}
	return r.records.RemoveList(ctx, db.RemovedList(review.Repository, review.Name))
}

// usesEverywhere finds out whether an object is in use, by reading its back-reference list from all
// groups. For each entry, it calls lookUp, which reads the record that the entry names, and reports
// whether that record needs the object.
//
// u.Current is the newest entry whose record needs the object. u.Pending is an entry that may come
// to need it, because a push may be about to write the record, or an undelete may restore it.
func (r *collection) usesEverywhere(ctx context.Context, list string, lookUp func(user string) (*format.Record, bool, error)) (u db.Uses, err error) {
	l, err := r.records.ListEverywhere(ctx, list)
	if err != nil {
		return u, err
	}
	for e := range l.ByAge() {
		if e.Dropped() {
			continue
		}
		rec, needed, err := lookUp(e.Name)
		if err != nil {
			return u, err
		}
		if needed {
			u.Current = e.Name
			return u, nil
		}
		pending := r.mayArrive(e.Timestamp) && !db.Superseded(rec, e.Timestamp)
		// Treat a recently deleted manifest as a pending use, because the manifest can still be
		// restored together with everything that it refers to.
		if pending || rec != nil && !db.Visible(rec) && r.withinGrace(rec.Mtime) {
			u.Pending = e.Name
		}
	}
	return u, nil
}

// neededByManifest returns a callback for usesEverywhere. The callback checks whether a manifest or
// index of the repository still needs the object.
func (r *collection) neededByManifest(ctx context.Context, repository string) func(string) (*format.Record, bool, error) {
	return func(user string) (*format.Record, bool, error) {
		d, tag, err := db.ParseBackref(user)
		if err != nil {
			return nil, true, nil //nolint:nilerr // a back-reference that a newer release wrote may still need the object
		}
		if tag != "" {
			return nil, false, nil
		}
		rec, err := r.records.ReadEverywhere(ctx, db.ManifestKey(repository, d))
		return rec, db.Visible(rec) || db.Revivable(rec), err
	}
}

// reviewLink removes a blob from a repository if no manifest of that repository needs it. This
// takes two reviews. The first condemns the link, and the second removes the link.
func (r *collection) reviewLink(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.LinkKey(review.Repository, review.Digest))
	if err != nil {
		return err
	}
	if rec == nil || rec.State == format.StateTombstone {
		review := db.Review{Kind: db.ReviewBlob, Digest: review.Digest}
		if key := review.Encode(); !r.seen[key] {
			r.markSeen(key)
			err = r.reviewBlob(ctx, review)
		}
		return err
	}
	u, err := r.usesEverywhere(ctx, db.BackrefList(review.Repository, review.Digest), r.neededByManifest(ctx, review.Repository))
	if err != nil {
		return err
	}
	if u.Current != "" {
		// A manifest needs the blob, so keep the link. If the link is already marked for deletion,
		// the mark can stay: the blob is still served, and the next push removes the mark.
		return nil
	}
	pushed, err := r.pushedLately(ctx, review)
	switch {
	case err != nil:
		return err
	case pushed || u.Pending != "" || r.withinGrace(rec.Mtime):
		return r.postpone(ctx, review)
	case db.Visible(rec):
		return r.condemn(ctx, review, rec)
	}
	if same, err := r.unanimous(ctx, rec); err != nil || !same {
		return cmp.Or(err, r.postpone(ctx, review))
	}
	r.Links++
	r.reportDecision(Removed, review, 0, time.Time{})
	// This repository may have been the last one that contained the blob, so schedule a review of
	// the blob itself.
	if err := r.db.ScheduleReviews(ctx, r.records.Now(), db.Review{Kind: db.ReviewBlob, Digest: review.Digest}); err != nil {
		return err
	}
	if err := r.remove(ctx, rec); err != nil {
		return err
	}
	return r.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemBlob, Repository: review.Repository, Digest: review.Digest}, rec.Timestamp.Step(db.StepRemoved))
}

// pushedLately reports whether a blob was recently pushed to a repository that already had it. Such
// a push does not rewrite the record that links the blob to the repository. It only renews the
// blob's back-reference to the repository, so pushedLately checks the time of that back-reference.
func (r *collection) pushedLately(ctx context.Context, review db.Review) (bool, error) {
	links, err := r.records.ListEverywhere(ctx, db.BlobBackrefList(review.Digest))
	e, ok := links.Get(review.Repository)
	return ok && !e.Dropped() && r.mayArrive(e.Timestamp), err
}

// reviewBlob removes a blob if no repository links to it.
func (r *collection) reviewBlob(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.BlobKey(review.Digest))
	if err != nil || rec == nil || rec.State == format.StateTombstone {
		return err
	}
	u, err := r.usesEverywhere(ctx, db.BlobBackrefList(review.Digest), func(repository string) (*format.Record, bool, error) {
		m, err := r.records.ReadEverywhere(ctx, db.LinkKey(repository, review.Digest))
		// A repository whose link to the blob is only marked for deletion still keeps the blob,
		// because a push can clear the mark.
		return m, m != nil && m.State != format.StateTombstone, err
	})
	if err != nil {
		return err
	}
	switch {
	case u.Current != "":
		return nil
	case u.Pending != "" || r.withinGrace(rec.Mtime):
		return r.postpone(ctx, review)
	case rec.State != format.StateCondemned:
		return r.condemn(ctx, review, rec)
	}
	if same, err := r.unanimous(ctx, rec); err != nil || !same {
		return cmp.Or(err, r.postpone(ctx, review))
	}
	r.Blobs++
	r.Bytes += rec.Size()
	r.reportDecision(Removed, review, rec.Size(), time.Time{})
	if !rec.Content.Empty() {
		if err := r.records.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	return r.remove(ctx, rec)
}

// reviewManifest deletes a manifest if it is an orphan. If the manifest is already deleted,
// reviewManifest erases its content once the grace period has passed.
func (r *collection) reviewManifest(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.ManifestKey(review.Repository, review.Digest))
	if err != nil || rec == nil {
		return err
	}
	if r.deletedMeanwhile(rec) {
		return r.postpone(ctx, review)
	}
	switch rec.State {
	case format.StateTombstone:
		return nil
	case format.StateDeleted:
		return r.eraseDeleted(ctx, review, rec)
	case format.StateDeleting:
		by, interrupted, err := r.images.DeletedByEverywhere(ctx, review.Repository, review.Digest, rec)
		if err != nil {
			return err
		}
		if interrupted {
			return r.countDeletion(review, r.images.DeleteVersion(ctx, review.Repository, review.Digest, rec, by))
		}
	}
	needed, later, err := r.manifestNeeded(ctx, review, rec)
	switch {
	case err != nil || needed:
		return err
	case later:
		return r.postpone(ctx, review)
	}
	return r.countDeletion(review, r.images.DeleteUntagged(ctx, review.Repository, review.Digest, rec, collectorActor))
}

// collectorActor is the user name that tag histories record for deletions by garbage collection.
// Names of real users have no parentheses.
const collectorActor = "(review)"

// countDeletion handles err, the result of an attempt to delete a manifest. If err is nil, it
// counts the deletion. It ignores errors that mean that the manifest is in use again or is
// protected by a rule, and returns any other error.
func (r *collection) countDeletion(review db.Review, err error) error {
	var used *images.InUseError
	var held *db.PolicyError
	if errors.As(err, &used) || errors.As(err, &held) {
		return nil
	}
	if err == nil {
		r.Manifests++
		r.reportManifest(review)
	}
	return err
}

// reportManifest reports a manifest that was deleted or erased. A run that ignores grace periods
// can do both to the same manifest, and reports it once.
func (r *collection) reportManifest(review db.Review) {
	if r.ignoresGrace {
		key := db.ManifestKey(review.Repository, review.Digest)
		if r.removedManifests[key] {
			return
		}
		r.removedManifests[key] = true
	}
	r.RemovedManifests++
	r.reportDecision(Removed, review, 0, time.Time{})
}

// manifestNeeded reports whether a manifest must be kept. Every manifest is needed except an
// orphan.
//
// For an orphan, the second result (later) is true if its deletion must wait for another review.
// This is the case if a push in progress or an undelete may make the orphan needed again, or if an
// environment reports it as running.
func (r *collection) manifestNeeded(ctx context.Context, review db.Review, rec *format.Record) (needed, later bool, err error) {
	h, err := r.images.Holds(ctx, images.HoldQuery{Repository: review.Repository, Digest: review.Digest, Record: rec, Everywhere: true})
	if err != nil || !h.Orphaned {
		return true, false, err
	}
	for _, parent := range h.Parents {
		if stays, err := r.staysRestorable(ctx, review.Repository, parent.Digest, parent.Record); err != nil || stays {
			return false, true, err
		}
	}
	if runs, err := r.running.Protects(ctx, r.images, review.Repository, review.Digest); err != nil || runs {
		return false, true, err
	}
	spared := slices.ContainsFunc(h.OtherTags, func(t *db.Tag) bool { return r.sparedTag(t, review.Digest) })
	return false, spared || r.withinGrace(rec.Mtime) || r.mayArrive(max(h.Announced, h.Repushed)), nil
}

// eraseDeleted removes the content of a manifest that was deleted a grace period ago. However, if a
// tag still points to the manifest, eraseDeleted restores the manifest instead. Such a tag was set
// by a push that raced with the deletion, and crashed before it could restore the manifest.
func (r *collection) eraseDeleted(ctx context.Context, review db.Review, rec *format.Record) error {
	tags, err := r.db.CurrentTags(ctx, review.Repository, review.Digest)
	if err != nil {
		return err
	}
	if len(tags) > 0 {
		return r.images.BringBack(ctx, review.Repository, review.Digest, rec)
	}
	same, err := r.unanimous(ctx, rec)
	if err != nil {
		return err
	}
	stays, err := r.staysRestorable(ctx, review.Repository, review.Digest, rec)
	if err != nil {
		return err
	}
	if stays || !same {
		r.Postponed++
		// collectNow executes reviews early, and leaves them in their lists. A later run will
		// execute this review again when it is due, so there is no need to reschedule it.
		if r.immediate {
			return nil
		}
		// Do not report the manifest as kept here, because Collector.Pending does that.
		return r.reschedule(ctx, review)
	}
	if err := r.images.FinishDeletion(ctx, review.Repository, review.Digest, rec, collectorActor); err != nil {
		return err
	}
	referrers, err := r.records.List(ctx, db.ReferrersList(review.Repository, review.Digest))
	if err != nil {
		return err
	}
	var reviews []db.Review
	for e := range referrers.ByAge() {
		if d, err := db.UnpackDigest(e.Name); err == nil && !e.Dropped() {
			reviews = append(reviews, db.Review{Kind: db.ReviewManifest, Repository: review.Repository, Digest: d})
		}
	}
	if err := r.db.ScheduleReviews(ctx, r.records.Now(), reviews...); err != nil {
		return err
	}
	if err := r.db.RemoveScan(ctx, review.Repository, review.Digest, false); err != nil {
		return err
	}
	if !rec.Content.Empty() {
		if err := r.records.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	if err := r.remove(ctx, rec); err != nil {
		return err
	}
	r.Erased++
	r.reportManifest(review)
	return nil
}

// reviewUpload removes an upload that has been idle for too long.
func (r *collection) reviewUpload(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.UploadKey(review.Name))
	switch {
	case err != nil || rec == nil:
		return err
	case rec.State == format.StateTombstone:
		if r.withinGrace(rec.Mtime) {
			return r.reschedule(ctx, review)
		}
		return r.records.ExpireTombstone(ctx, rec.Name) // an upload needs no tombstone, because its ID is never reused
	case rec.Mtime.Time().Add(r.opt.UploadExpiry).After(r.now) && (!r.immediate || !r.isIdle(rec)):
		return r.postpone(ctx, review)
	}
	r.Uploads++
	r.reportDecision(Removed, review, rec.Size(), time.Time{})
	abandon := r.abandonUpload
	if r.immediate {
		abandon = r.abandonUploadNow
	}
	if err := abandon(ctx, rec); err != nil {
		return fmt.Errorf("upload %s: %w", review.Name, err)
	}
	return r.reschedule(ctx, review)
}

// abandonUpload ends an upload and discards its content. It fails with kv.ErrStale if a client has
// resumed the upload since rec was read, because a resumed upload starts by rewriting its record.
func (r *collection) abandonUpload(ctx context.Context, rec *format.Record) error {
	if !rec.Content.Empty() {
		if err := r.records.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	return r.records.Remove(ctx, &format.Record{
		State: format.StateTombstone, Timestamp: rec.Timestamp + 1, Mtime: r.records.Now(), Name: rec.Name,
		Attrs: map[string][]byte{db.AttrRepository: rec.Attrs[db.AttrRepository]},
	}, rec)
}
