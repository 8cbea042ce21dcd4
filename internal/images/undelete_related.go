package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// restoreReference restores one object that a deleted manifest refers to. A child manifest is
// undeleted. A blob that was deleted from the repository is linked to the repository again,
// provided that its content still exists.
func (u *undeletion) restoreReference(ctx context.Context, name string, r db.Reference, manifestDeletedAt format.Timestamp) error {
	if r.Child {
		rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, r.Digest))
		if err != nil {
			return err
		}
		if db.Visible(rec) {
			return u.finishTags(ctx, r.Digest, rec)
		}
		if db.Restorable(rec) {
			return u.restoreManifest(ctx, r.Digest)
		}
	}
	old, blob, err := u.db.ReadBlob(ctx, u.request.Repository, r.Digest)
	if err != nil {
		return err
	}
	if db.Visible(old) && db.Visible(blob) { // The push then need not read them for its precheck.
		u.links.set(db.LinkKey(u.request.Repository, r.Digest), true)
	}
	there := func(rec *format.Record) bool { return db.Visible(rec) || db.Revivable(rec) }
	available := there(blob) && (there(old) || wasInRepository(r, old, manifestDeletedAt))
	switch {
	case !available && r.Optional:
		return nil
	case !available:
		return fmt.Errorf("%s: %w: it refers to %s, which was removed", name, ErrTooLate, r.Digest)
	case there(old) || u.request.DryRun:
		// There is nothing to write in a dry run, or if the repository still has its link to the
		// blob. If the link is marked for deletion, the push of the manifest clears the mark.
		return nil
	}
	// Add the repository to the blob's back-references first, and then read the blob. If garbage
	// collection is removing the blob, either it sees the back-reference, or this read sees that
	// the blob is being removed.
	ctx, cancel := u.db.Detach(ctx)
	defer cancel()
	if err := u.db.Announce(ctx, u.request.Repository, r.Digest); err != nil {
		return err
	}
	if blob, err = u.records.Read(ctx, db.BlobKey(r.Digest)); err == nil {
		blob, err = u.db.KeepBlob(ctx, blob)
	}
	if err != nil {
		return err
	}
	if !db.Visible(blob) {
		// The caller goes on to push the manifest, and that push reports the missing blob.
		return nil
	}
	claim, err := u.db.ClaimForUndo(ctx, u.request.Repository, db.QuotaItem{Kind: db.ItemBlob, Repository: u.request.Repository, Digest: r.Digest, Size: blob.Size()})
	if err != nil {
		return err
	}
	_, err = u.db.Link(ctx, u.request.Repository, r.Digest, old, claim, u.request.By)
	return err
}

// wasInRepository reports whether the blob r belonged to the repository at the time when a manifest
// that refers to it was deleted. formerLink is the repository's link record for the blob. The check
// keeps an undelete from exposing a blob that belongs only to other repositories.
func wasInRepository(r db.Reference, formerLink *format.Record, manifestDeletedAt format.Timestamp) bool {
	if formerLink == nil || formerLink.State != format.StateTombstone {
		return false
	}
	if _, purged := formerLink.Attrs[db.AttrPurged]; purged {
		return false
	}
	// A blob that a manifest requires cannot be removed from the repository while the manifest
	// exists, so it was still there when the manifest was deleted. An optional blob can be removed
	// earlier, so compare the time of its removal with the time of the manifest's deletion.
	return !r.Optional || formerLink.Mtime >= manifestDeletedAt
}

// restoreAttached restores the attachments of the deleted manifest d: its referrers, and the
// manifests of its attached tags. It skips attachments that were deleted before d. The argument
// subject is the record of d.
func (u *undeletion) restoreAttached(ctx context.Context, d digest.Digest, subject *format.Record) error {
	referrers, err := u.records.List(ctx, db.ReferrersList(u.request.Repository, d))
	if err != nil {
		return err
	}
	for e := range referrers.ByAge() {
		referrer, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, referrer))
		if err != nil {
			return err
		}
		if err := u.finishTags(ctx, referrer, rec); err != nil {
			return err
		}
		if !db.Restorable(rec) || rec.Mtime < subject.Mtime && !u.removal.Includes(rec, subject) {
			continue
		}
		if err := u.restoreAttachment(ctx, referrer); err != nil {
			return err
		}
	}
	attached, err := u.ReadTags(ctx, u.request.Repository, AttachedTags(d))
	if err != nil {
		return err
	}
	for _, t := range attached {
		if err := u.checkIdle(t.Digest); err != nil { // Another worker may be writing this tag.
			return err
		}
		before, ok := t.DeletedWith(d, subject)
		// The removal of a repository may reach a signature before its image.
		if t.With != "" && wentWith(t, t.With) && u.removal.Includes(t.Record, subject) {
			before, ok = t.With, true
		}
		// Skip a tag that pointed to d itself. The caller restores such tags later, together with
		// d.
		if ok && before != d {
			if err := u.restoreAttachment(ctx, before, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// restoreAttachment is like restoreManifest. A repository is restored as far as possible, so a lost
// or blocked attachment then does not hold back its image. The attachment's own turn reports it.
func (u *undeletion) restoreAttachment(ctx context.Context, d digest.Digest, set ...*db.Tag) error {
	err := u.restoreManifest(ctx, d, set...)
	isRepository := u.request.Tag == "" && u.request.Digest == ""
	if isRepository && (errors.Is(err, ErrTooLate) || errors.Is(err, ErrBlocked)) {
		return nil
	}
	return err
}
