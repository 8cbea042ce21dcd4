package gc

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// renewed reports whether a tag was pushed again after the retention rules were evaluated.
func (r *retainer) renewed(ctx context.Context, tag string) (bool, error) {
	c := r.tags[tag]
	at, err := r.db.LastPush(ctx, r.repository, tag, c.TagChange)
	return at.After(c.pushed), err
}

// expire deletes expired tags together with their manifest d, and reports each deleted tag. If
// another tag, an index, or a subject keeps the manifest, expire deletes only the tags. It deletes
// nothing if the image is spared.
func (r *retainer) expire(ctx context.Context, d digest.Digest, tags []Expired) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	isSpared, err := r.spares(ctx, d)
	if err != nil {
		return err
	}
	if isSpared {
		return nil
	}
	expiring := make(map[string]bool, len(tags))
	for _, e := range tags {
		expiring[e.Tag] = true
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil {
		return err
	}
	withManifest := false
	var note string
	if db.Visible(rec) {
		h, err := r.images.Holds(ctx, images.HoldQuery{Repository: r.repository, Digest: d, Record: rec, IgnoredTags: expiring})
		if err != nil {
			return err
		}
		note = digestTagNote(h)
		// Do not delete a manifest that was recently pushed by digest. Such a push counts as a use
		// of the image, and the client may be about to push an index that lists the manifest.
		repushed, untagged := r.now.Sub(h.Repushed.Time()), policy.Untagged(r.rules)
		switch {
		case !h.GoesWithLastTag():
		case untagged != nil && repushed < untagged.Untagged:
			// Delete only the tags. The rule for untagged manifests deletes the manifest later.
		case repushed < db.PendingUseTimeout:
			return nil
		default:
			if withManifest, err = r.canOmitDeletion(ctx, d, rec); err != nil {
				return err
			}
			if withManifest {
				break
			}
			if withManifest, err = r.deleteUnlessUsed(ctx, d, rec, tags[0].User(), expiring); err != nil {
				return err
			}
		}
	}
	for _, e := range tags {
		if withManifest {
			e.Why += note
			r.report(e)
			continue
		}
		deleted, err := r.untag(ctx, e)
		if err != nil {
			return err
		}
		if deleted {
			r.report(e)
		}
	}
	return nil
}

// untag deletes an expired tag, and leaves the tag's manifest in place. It keeps the tag if a
// client has pushed it again.
//
// A concurrent push of the tag is safe. The push renews the manifest's back-reference to the tag,
// and then reads the tag. untag does the reverse: it deletes the tag, and then reads the
// back-reference. At least one of the two sees the other's write. If the push sees the deletion, it
// sets the tag again. If untag sees the push, it restores the tag.
func (r *retainer) untag(ctx context.Context, e Expired) (deleted bool, err error) {
	ctx, cancel := r.db.Detach(ctx)
	defer cancel()
	t, err := r.db.ReadTag(ctx, r.repository, e.Tag)
	if err != nil {
		return false, err
	}
	if t.Digest != e.Digest {
		return false, nil
	}
	renewed, err := r.renewed(ctx, e.Tag)
	if err != nil {
		return false, err
	}
	if renewed {
		return false, nil
	}
	if err := r.db.ScheduleReviews(ctx, r.records.Now(), db.Review{Kind: db.ReviewManifest, Repository: r.repository, Digest: e.Digest}); err != nil {
		return false, err
	}
	if err := r.images.Untag(ctx, r.repository, t, db.TagChange{By: e.User()}, t.Record.Timestamp.Step(db.StepUntagged)); err != nil {
		return false, err
	}
	renewed, err = r.renewed(ctx, e.Tag)
	if err != nil {
		return false, err
	}
	if !renewed {
		return true, nil
	}
	_, err = r.images.Undelete(ctx, images.Undelete{Repository: r.repository, Tag: e.Tag, Digest: e.Digest, IfDeleted: true, By: e.User()})
	if errors.Is(err, images.ErrNotDeleted) || errors.Is(err, images.ErrPrecondition) { // the push has set the tag
		err = nil
	}
	return false, err
}

// deleteUnlessUsed deletes the manifest d together with the tags in expiring. rec is the manifest's
// record as the caller read it. The manifest is kept if a concurrent push has added an index or tag
// that refers to it, or has pushed one of the expiring tags again.
func (r *retainer) deleteUnlessUsed(
	ctx context.Context, d digest.Digest, rec *format.Record, actor string, expiring map[string]bool,
) (deleted bool, err error) {
	ctx, cancel := r.db.Detach(ctx)
	defer cancel()
	err = r.images.DeleteUnless(ctx, r.repository, d, rec, actor, func(tag string) error {
		if r.images.GoesWithImage(r.repository, tag, d) {
			return nil
		}
		if expiring[tag] {
			// Check whether the tag was pushed again. If this read misses a concurrent push,
			// nothing is lost, because the push finds the manifest marked for deletion and writes
			// the manifest again.
			renewed, err := r.renewed(ctx, tag)
			if err != nil {
				return err
			}
			if !renewed {
				return r.db.CheckDeletable(r.repository, tag)
			}
		}
		return &images.InUseError{Digest: d, User: tag}
	})
	// It is not an error if the manifest is in use, is protected, or was pushed again.
	if errors.As(err, new(*images.InUseError)) || errors.As(err, new(*db.PolicyError)) || errors.Is(err, db.ErrConflict) {
		return false, nil
	}
	return err == nil, err
}
