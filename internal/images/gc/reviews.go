package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// recordKey returns the key of the record that a review examines.
func recordKey(review db.Review) string {
	switch review.Kind {
	case db.ReviewManifest:
		return db.ManifestKey(review.Repository, review.Digest)
	case db.ReviewLink:
		return db.LinkKey(review.Repository, review.Digest)
	case db.ReviewBlob:
		return db.BlobKey(review.Digest)
	case db.ReviewUpload:
		return db.UploadKey(review.Name)
	}
	return db.RemovalKey(review.Repository)
}

func objectOf(review db.Review) db.Object {
	if review.Kind == db.ReviewBlob {
		return db.Object{Digest: review.Digest}
	}
	return db.Object{Repository: review.Repository, Digest: review.Digest}
}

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

// reviewManifest deletes a manifest if it is an orphan. If the manifest is already deleted,
// reviewManifest erases its content once the grace period has passed.
func (r *collection) reviewManifest(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.ManifestKey(review.Repository, review.Digest))
	if err != nil {
		return err
	}
	if rec == nil {
		return nil
	}
	if err := r.records.CheckComplete(ctx); err != nil {
		return err
	}
	if r.deletedMeanwhile(rec) {
		return r.postpone(ctx, review)
	}
	switch rec.State {
	case format.StateTombstone:
		return r.dropPullTime(ctx, review)
	case format.StateDeleted:
		return r.eraseDeleted(ctx, review, rec)
	case format.StateDeleting:
		by, interrupted, err := r.images.DeletedByEverywhere(ctx, review.Repository, review.Digest, rec)
		if err != nil {
			return err
		}
		if interrupted {
			return r.resumeDeletion(ctx, review, rec, by)
		}
	}
	needed, later, err := r.manifestNeeded(ctx, review, rec)
	switch {
	case err != nil:
		return err
	case needed:
		return nil
	case later:
		return r.postpone(ctx, review)
	}
	return r.deleteOrphan(ctx, review, rec)
}

// permitCompletion permits the rest of a deletion that the named user has begun.
func (r *collection) permitCompletion(ctx context.Context, review db.Review, by string) (*images.ManifestPermit, error) {
	return r.gate.As(permit.Actor{Way: permit.Completion, Name: by}).PermitManifest(ctx, review.Repository, review.Digest)
}

// resumeDeletion deletes a manifest of which an interrupted deletion has removed some tags.
func (r *collection) resumeDeletion(ctx context.Context, review db.Review, rec *format.Record, by string) error {
	begun, err := r.permitCompletion(ctx, review, by)
	if err == nil {
		err = begun.DeleteUnless(ctx, rec, images.AnyTag)
	}
	if isRefusal(err) {
		return nil
	}
	if err == nil {
		r.countDeletion(review)
	}
	return err
}

// deleteOrphan deletes an orphan, and then reviews its own children and attachments. They share its
// restore period, so that nesting does not multiply the wait.
func (r *collection) deleteOrphan(ctx context.Context, review db.Review, rec *format.Record) error {
	orphan, err := r.gate.PermitManifest(ctx, review.Repository, review.Digest)
	if errors.Is(err, images.ErrRunning) {
		return r.postpone(ctx, review)
	}
	if err == nil {
		err = orphan.DeleteUntagged(ctx, rec)
	}
	if isRefusal(err) {
		return nil
	}
	if err != nil {
		return err
	}
	r.countDeletion(review)
	if r.mode.isImmediate() {
		return nil
	}
	if r.deletedOrphans == nil || len(r.deletedOrphans) >= maxSeen {
		r.deletedOrphans = make(map[string]format.Timestamp)
	}
	r.deletedOrphans[rec.Name] = rec.Timestamp.Step(db.StepDeleted)
	return r.reviewDependents(ctx, review)
}

// dependents returns the attachments of a manifest and, unless it is erased, its children.
func (r *collection) dependents(ctx context.Context, repository string, d digest.Digest) ([]digest.Digest, error) {
	tags, err := r.records.List(ctx, db.TagsList(repository))
	if err != nil {
		return nil, err
	}
	dependents, err := r.images.Dependents(ctx, repository, d, tags)
	slices.Sort(dependents)
	return slices.Compact(dependents), err
}

// reviewDependents reviews the children and attachments of a deleted or erased manifest now. Their
// scheduled reviews finish the work after an interruption.
func (r *collection) reviewDependents(ctx context.Context, parent db.Review) error {
	dependents, err := r.dependents(ctx, parent.Repository, parent.Digest)
	if err != nil {
		return err
	}
	for _, d := range dependents {
		if err := r.review(ctx, db.Review{Kind: db.ReviewManifest, Repository: parent.Repository, Digest: d}); err != nil {
			return err
		}
	}
	return nil
}

// isRefusal reports whether a deletion failed because the manifest is in use again, or is protected
// by a rule.
func isRefusal(err error) bool {
	return errors.As(err, new(*images.InUseError)) || errors.As(err, new(*db.PolicyError)) || errors.Is(err, images.ErrRunning)
}

func (r *collection) countDeletion(review db.Review) {
	r.Manifests++
	r.reportManifest(review)
}

// reportManifest reports a manifest that was deleted or erased. A run that ignores grace periods
// can do both to the same manifest, and reports it once.
func (r *collection) reportManifest(review db.Review) {
	if r.finalMode.isImmediate() {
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
	h, err := r.images.Holds(ctx, images.HoldQuery{Repository: review.Repository, Digest: review.Digest, Record: rec, From: db.AllGroups})
	if err != nil {
		return false, false, err
	}
	if !h.Orphaned {
		return true, false, nil
	}
	for _, parent := range h.Parents {
		if r.deletedOrphans[parent.Record.Name] == parent.Record.Timestamp {
			continue
		}
		stays, err := r.staysRestorable(ctx, review.Repository, parent.Digest, parent.Record)
		if err != nil {
			return false, false, err
		}
		if stays {
			return false, true, nil
		}
	}
	runs, err := r.gate.Spares(ctx, review.Repository, review.Digest)
	if err != nil {
		return false, false, err
	}
	if runs {
		return false, true, nil
	}
	spared := slices.ContainsFunc(h.OtherTags, func(t *db.Tag) bool { return r.sparedTag(t, review.Digest) })
	mayBePushed := r.mayArrive(max(h.Announced, h.Repushed))
	return false, spared || r.withinGrace(rec.Mtime) || mayBePushed, nil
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
	same, err := r.records.Unanimous(ctx, rec)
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
		if r.mode.isImmediate() {
			return nil
		}
		// Do not report the manifest as kept here, because Collector.Pending does that.
		return r.reschedule(ctx, review)
	}
	begun, err := r.permitCompletion(ctx, review, db.ByReview)
	if err != nil {
		return err
	}
	if err := begun.Finish(ctx, rec); err != nil {
		return err
	}
	referrers, err := r.scheduleReferrers(ctx, review.Repository, review.Digest)
	if err != nil {
		return err
	}
	if err := r.db.RemoveScan(ctx, review.Repository, review.Digest, false); err != nil {
		return err
	}
	if err := r.remove(ctx, rec); err != nil {
		return err
	}
	r.Erased++
	r.reportManifest(review)
	if err := r.dropPullTime(ctx, review); err != nil {
		return err
	}
	if r.mode.isImmediate() || referrers == 0 {
		return nil
	}
	return r.reviewDependents(ctx, review)
}

// scheduleReferrers schedules a review of each referrer of a manifest, and returns their number.
func (r *collection) scheduleReferrers(ctx context.Context, repository string, subject digest.Digest) (int, error) {
	referrers, err := r.records.List(ctx, db.ReferrersList(repository, subject))
	if err != nil {
		return 0, err
	}
	var reviews []db.Review
	for e := range referrers.ByAge() {
		if d, err := db.UnpackDigest(e.Name); err == nil && !e.Dropped() {
			reviews = append(reviews, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d})
		}
	}
	return len(reviews), r.db.ScheduleReviews(ctx, r.records.Now(), reviews...)
}

// reviewUpload removes an upload that has been idle for too long.
func (r *collection) reviewUpload(ctx context.Context, review db.Review) error {
	rec, err := r.records.ReadEverywhere(ctx, db.UploadKey(review.Name))
	switch {
	case err != nil:
		return err
	case rec == nil:
		return nil
	case rec.State == format.StateTombstone:
		if r.withinGrace(rec.Mtime) {
			return r.reschedule(ctx, review)
		}
		return r.records.ExpireTombstone(ctx, rec.Name) // an upload needs no tombstone, because its ID is never reused
	case !r.hasExpired(rec):
		return r.postpone(ctx, review)
	}
	r.Uploads++
	r.reportDecision(Removed, review, rec.Size(), time.Time{})
	abandon := r.abandonUpload
	if r.mode.isImmediate() {
		abandon = r.abandonUploadNow
	}
	if err := abandon(ctx, rec); err != nil {
		return fmt.Errorf("upload %s: %w", review.Name, err)
	}
	return r.reschedule(ctx, review)
}

// hasExpired reports whether an upload has been idle for longer than the mode allows.
func (r *collection) hasExpired(upload *format.Record) bool {
	if r.mode.isImmediate() && r.isIdle(upload) {
		return true
	}
	return r.now.Sub(upload.Mtime.Time()) >= r.opt.UploadExpiry
}

// abandonUpload ends an upload and discards its content. It fails with kv.ErrStale if a client has
// resumed the upload since rec was read, because a resumed upload starts by rewriting its record.
func (r *collection) abandonUpload(ctx context.Context, rec *format.Record) error {
	return r.replaceWithTombstone(ctx, rec, &format.Record{
		State: format.StateTombstone, Timestamp: rec.Timestamp + 1, Mtime: r.records.Now(), Name: rec.Name,
		Attrs: map[string][]byte{db.AttrRepository: rec.Attrs[db.AttrRepository]},
	})
}
