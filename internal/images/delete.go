package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Delete deletes the manifest and every tag that points to it. It fails with *InUseError if an
// index refers to the manifest, if such an index is being pushed, or if a push of the manifest does
// not end in time. It fails with ErrManifestUnknown if the manifest does not exist, and with
// *PolicyError if a tag is immutable.
//
// An interrupted deletion has no effect unless it has already deleted a tag, in which case garbage
// collection completes it.
func (p *ManifestPermit) Delete(ctx context.Context) error {
	return p.deleteCurrent(ctx, usePins, AnyTag)
}

// DeleteDespitePushes is like Delete, but goes on if a push of the manifest does not end in time.
// It reports whether that was the case, because such a push may store the manifest again.
func (p *ManifestPermit) DeleteDespitePushes(ctx context.Context) (wasPinned bool, err error) {
	err = p.Delete(ctx)
	if used, ok := errors.AsType[*InUseError](err); !ok || used.User != UnfinishedPush {
		return false, err
	}
	return true, p.deleteCurrent(ctx, ignorePins, AnyTag)
}

// AnyTag is the checkTag function of a deletion that no tag prevents, unless it is immutable.
func AnyTag(string) error { return nil }

// CheckTags tells in advance whether the deletion would refuse one of the manifest's tags.
func (p *ManifestPermit) CheckTags(ctx context.Context, tags ...string) error {
	for _, tag := range tags {
		if err := p.gate.checkDeletable(ctx, p.manifest.Repository, tag, p.manifest.Digest); err != nil {
			return err
		}
	}
	return nil
}

// deleteCurrent is like DeleteUnless for whichever version of the manifest is current.
func (p *ManifestPermit) deleteCurrent(ctx context.Context, pins pinMode, checkTag func(tag string) error) error {
	s, repository, d := p.gate.store, p.manifest.Repository, p.manifest.Digest
	client := ctx
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	return s.db.Retry(ctx, "delete manifest "+repository+"@"+string(d), func(format.Timestamp) error {
		rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil {
			return err
		}
		if db.Restorable(rec) {
			if err := s.unlistIfListed(ctx, repository, d, rec, p.gate.actor.Name); err != nil {
				return err
			}
		}
		if !db.Visible(rec) && !db.Unreadable(rec) {
			return fmt.Errorf("%s: %w in %s", d, ErrManifestUnknown, repository)
		}
		// Advance this process's clock past the manifest's timestamp, because deleting or restoring
		// the manifest's tags needs a newer timestamp. Refuse the deletion if the manifest's
		// timestamp is too far in the future for that.
		if err := s.records.Observe(rec.Timestamp, rec.Name); err != nil {
			return err
		}
		// Stop if the client has disconnected. The client may since have pushed the manifest again
		// through another server, and this old request must not delete that push.
		if client.Err() != nil {
			return context.Cause(client)
		}
		return s.records.ShareSync(ctx, func(ctx context.Context) error {
			return p.markAndDelete(ctx, rec, pins, checkTag)
		})
	})
}

// DeleteUntagged deletes the version rec of an untagged manifest. It fails with *InUseError if a
// tag has been pointed at the manifest in the meantime, and with db.ErrConflict if the manifest was
// pushed again.
func (p *ManifestPermit) DeleteUntagged(ctx context.Context, rec *format.Record) error {
	return p.DeleteUnless(ctx, rec, func(tag string) error {
		if p.gate.store.GoesWithImage(p.manifest.Repository, tag, p.manifest.Digest) {
			return nil
		}
		return &InUseError{Digest: p.manifest.Digest, User: tag}
	})
}

// DeleteIfUntagged is like DeleteUntagged, but reads the manifest's version itself, and works on a
// full disk. After that read, it calls confirm, which can veto the deletion. It reports whether it
// has deleted the manifest.
func (p *ManifestPermit) DeleteIfUntagged(ctx context.Context, confirm func() (bool, error)) (bool, error) {
	rec, err := p.gate.store.records.Read(ctx, db.ManifestKey(p.manifest.Repository, p.manifest.Digest))
	if err != nil {
		return false, err
	}
	if !db.Visible(rec) {
		return false, nil
	}
	confirmed, err := confirm()
	if err != nil {
		return false, err
	}
	if !confirmed {
		return false, nil
	}
	err = p.DeleteUntagged(kv.UseReserve(ctx), rec)
	return err == nil, err
}

// Undo restores the deleted manifest with its tags, unless a push has already done so.
func (p *ManifestPermit) Undo(ctx context.Context) error {
	return p.gate.undo(ctx, ImageRef{Repository: p.manifest.Repository, Digest: p.manifest.Digest})
}

// DeleteUnless deletes the version rec of the manifest with its tags, unless one of them is
// immutable, or checkTag returns an error for it. It fails with db.ErrConflict if the manifest was
// pushed again, because the tags may belong to that push.
//
// A concurrent push is safe. DeleteUnless pins the manifest, marks it as being deleted, and then
// waits for the pins of its pushes before it looks for tags. A push pins the manifest, and then
// reads it. So either the deletion sees the push's tags, or the push sees the mark.
//
// The tombstone of each tag gets a timestamp just above that of the version that it deletes. A
// concurrent push of the tag has a higher timestamp, and wins.
//
// If the deletion is refused, the manifest stays marked as being deleted, but is still served. The
// mark is not cleared, because a concurrent deletion may rely on it.
//
// Canceling ctx does not interrupt the deletion, which would leave its pin behind.
func (p *ManifestPermit) DeleteUnless(ctx context.Context, rec *format.Record, checkTag func(tag string) error) error {
	s := p.gate.store
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	return s.records.ShareSync(ctx, func(ctx context.Context) error {
		return p.markAndDelete(ctx, rec, usePins, checkTag)
	})
}

// markAndDelete performs the steps of DeleteUnless.
func (p *ManifestPermit) markAndDelete(ctx context.Context, rec *format.Record, pins pinMode, checkTag func(tag string) error) error {
	s, manifest := p.gate.store, p.manifest
	if _, err := s.awaitPushes(ctx, manifest, pins); err != nil {
		return err
	}
	began := s.records.Now()
	var pin *db.Pin
	if pins == usePins {
		pin = s.db.NewPin(db.DeletionPin, manifest, began)
	}
	marked, tags, err := s.mark(ctx, manifest, rec, pin, func(tag string) error {
		return cmp.Or(checkTag(tag), p.CheckTags(ctx, tag))
	})
	if err == nil {
		err = s.db.CheckRunning(ctx, began)
	}
	if err != nil {
		unpin(ctx, pin, false, err)
		return err
	}
	err = s.deleteMarked(ctx, manifest, marked, tags, pin, p.gate.actor.Name)
	unpin(ctx, pin, true, err)
	return err
}

// mark takes the pin, and marks the version rec of a manifest as being deleted. If the deletion may
// proceed, it returns the marked record and the manifest's tags. pin is nil for ignorePins.
func (s *Store) mark(
	ctx context.Context, manifest db.Object, rec *format.Record, pin *db.Pin, checkTag func(tag string) error,
) (marked *format.Record, tags []*db.Tag, err error) {
	repository, d := manifest.Repository, manifest.Digest
	review := s.db.ReviewEntries(s.records.Now(), db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d})
	announcement, pins := []store.Entries{review}, ignorePins
	if pin != nil {
		announcement, pins = append(announcement, pin.Hold()), usePins
	}
	steps := []store.Step{{Appends: announcement}}
	resumed := isMarked(rec)
	if !resumed {
		rec = s.db.WithState(rec, format.StateDeleting, db.StepDeleting)
		steps = append(steps, store.Step{Records: []*format.Record{rec}})
	}
	if err := s.records.WriteSteps(ctx, steps...); err != nil {
		return nil, nil, err
	}
	names, err := s.awaitPushes(ctx, manifest, pins)
	if err != nil {
		return nil, nil, err
	}
	ever, err := s.ReadTags(ctx, repository, names)
	if err != nil {
		return nil, nil, err
	}
	for _, t := range ever {
		if t.Digest == d {
			tags = append(tags, t)
		} else if _, gone := t.DeletedWith(d, rec); gone && resumed {
			if err := s.unlistTag(ctx, repository, t.Name, t.Record.Timestamp); err != nil {
				return nil, nil, err
			}
		}
	}
	for _, t := range tags { // check all tags before deleting any
		if reason := checkTag(t.Name); reason != nil {
			return nil, nil, reason
		}
	}
	// Read the manifest again, because a push may have replaced the marked version. The tags may
	// then belong to that push, which writes the manifest before its tags.
	now, err := s.records.Read(ctx, rec.Name)
	if err != nil {
		return nil, nil, err
	}
	if now != nil && now.Timestamp.Step(0) > rec.Timestamp.Step(0) {
		return nil, nil, db.ErrConflict
	}
	return rec, tags, nil
}

// deleteMarked deletes the tags of a marked manifest, and then the manifest.
func (s *Store) deleteMarked(ctx context.Context, manifest db.Object, rec *format.Record, tags []*db.Tag, pin *db.Pin, actor string) error {
	repository, d := manifest.Repository, manifest.Digest
	version := rec.Timestamp.Step(0)
	var last []*db.Tag     // the batch of tags that is not written yet; the final batch is written with the manifest
	var steps []store.Step // the pending writes that delete the tags in last
	for batch := range slices.Chunk(tags, announceBatch) {
		if err := s.records.WriteSteps(ctx, steps...); err != nil {
			return err
		}
		s.reportUntagged(ctx, repository, actor, last...)
		removals := make([]tagChange, len(batch))
		for i, t := range batch {
			tombstone, err := t.ChangedRecord(repository, db.TagChange{By: actor, With: d, Version: version}, t.Record.Timestamp.Step(db.StepDeleted), s.records.Now())
			if err != nil {
				return err
			}
			removals[i] = tagChange{t, tombstone}
		}
		last, steps = batch, s.untagSteps(repository, removals...)
	}
	if db.IsRuleActor(actor) {
		rec = db.MarkExpired(rec)
	}
	rec = s.db.WithState(rec, format.StateDeleted, db.StepDeleted)
	lists, unreadable := s.unlistEntries(ctx, repository, d, rec) // an unreadable manifest is deleted anyway
	steps = append(steps, store.Step{Records: []*format.Record{rec}}, store.Step{Appends: lists})
	if err := s.db.WriteAndRelease(ctx, pin, steps...); err != nil {
		return err
	}
	s.report(ctx, Change{Repository: repository, Deleted: true, Digest: d, By: actor})
	s.reportUntagged(ctx, repository, actor, last...)
	if unreadable != nil {
		return unreadable
	}
	return s.cleanUpAfterDeletion(ctx, repository, d, rec, actor)
}

// ReadTags reads the named tags of a repository. If a tag was deleted or has never existed, its
// Digest in the result is "".
func (s *Store) ReadTags(ctx context.Context, repository string, names []string) (tags []*db.Tag, err error) {
	key := func(name string) string { return db.TagKey(repository, name) }
	err = s.eachRecord(ctx, names, key, func(name string, rec *format.Record) error {
		t, err := db.ParseTag(repository, name, rec)
		tags = append(tags, t)
		return err
	})
	return tags, err
}

// DeletedBy returns the user who deleted a manifest, or who began to delete it. rec is the
// manifest's record.
//
// The name comes from a tag that was deleted with the manifest, so found is false if there is no
// such tag. For a manifest in StateDeleting, this means that the deletion has had no effect so far,
// for example because it was refused.
func (s *Store) DeletedBy(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (actor string, found bool, err error) {
	return s.deletedBy(ctx, repository, d, rec, s.records.Read)
}

// DeletedByEverywhere is like DeletedBy, but fails unless every group answers. It therefore also
// finds a tag that an interrupted deletion has removed in only a minority of the groups.
func (s *Store) DeletedByEverywhere(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (actor string, found bool, err error) {
	return s.deletedBy(ctx, repository, d, rec, s.records.ReadEverywhere)
}

func (s *Store) deletedBy(
	ctx context.Context, repository string, d digest.Digest, rec *format.Record, read func(context.Context, string) (*format.Record, error),
) (actor string, found bool, err error) {
	names, err := s.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return "", false, err
	}
	for _, name := range names {
		tag, err := read(ctx, db.TagKey(repository, name))
		if err != nil {
			return "", false, err
		}
		t, err := db.ParseTag(repository, name, tag)
		if err != nil {
			return "", false, err
		}
		if _, gone := t.DeletedWith(d, rec); gone {
			return t.By, true, nil
		}
	}
	return "", false, nil
}

// Finish completes an interrupted deletion. It removes the manifest's remaining list entries, and
// deletes its attached tags. rec is the record of the deleted manifest.
func (p *ManifestPermit) Finish(ctx context.Context, rec *format.Record) error {
	return p.gate.store.finishDeletion(ctx, p.manifest.Repository, p.manifest.Digest, rec, p.gate.actor.Name)
}

func (s *Store) finishDeletion(ctx context.Context, repository string, d digest.Digest, rec *format.Record, actor string) error {
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return err
	}
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return err
	}
	isListed := func(l *store.List) bool {
		e, ok := l.Get(db.PackDigest(d))
		return ok && !e.Dropped() && e.Timestamp < rec.Timestamp
	}
	listed := isListed(manifests)
	if !listed && m.Subject != "" {
		referrers, err := s.records.List(ctx, db.ReferrersList(repository, m.Subject))
		if err != nil {
			return err
		}
		listed = isListed(referrers)
	}
	if listed {
		return s.unlist(ctx, repository, d, rec, actor)
	}
	return s.untagAllAttached(ctx, repository, d, rec, tags, actor)
}

// unlistIfListed finishes the interrupted deletion of a manifest if the manifest is still in the
// repository's list of manifests. Otherwise, it does nothing.
func (s *Store) unlistIfListed(ctx context.Context, repository string, d digest.Digest, rec *format.Record, actor string) error {
	manifests, err := s.records.List(ctx, db.ManifestsList(repository))
	if err != nil {
		return err
	}
	if !manifests.Has(db.PackDigest(d)) {
		return nil
	}
	return s.finishDeletion(ctx, repository, d, rec, actor)
}

// unlist removes a deleted manifest from the repository's list of manifests and from its subject's
// list of referrers. It also schedules reviews of the blobs and child manifests that the manifest
// referred to.
func (s *Store) unlist(ctx context.Context, repository string, d digest.Digest, rec *format.Record, actor string) error {
	lists, err := s.unlistEntries(ctx, repository, d, rec)
	if err != nil {
		return err
	}
	if err := s.records.WriteSteps(ctx, store.Step{Appends: lists}); err != nil {
		return err
	}
	return s.cleanUpAfterDeletion(ctx, repository, d, rec, actor)
}

// cleanUpAfterDeletion runs after a deleted manifest was removed from the repository's lists. It
// releases the manifest's quota, deletes its attached tags, and removes the repository from the
// catalog if it is now empty.
func (s *Store) cleanUpAfterDeletion(ctx context.Context, repository string, d digest.Digest, rec *format.Record, actor string) error {
	if err := s.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: d}, rec.Timestamp); err != nil {
		return err
	}
	// If damage hides an attached tag, finishDeletion deletes it after the repair.
	manifests, tags, err := s.db.Lists(store.IgnoreGaps(ctx), repository)
	if err != nil {
		return err
	}
	if err := s.untagAllAttached(ctx, repository, d, rec, tags, actor); err != nil {
		return err
	}
	if manifests.Len() > 0 {
		return nil
	}
	return s.db.RemoveIfEmpty(ctx, repository)
}

// unlistEntries returns the list entries that complete the deletion of a manifest. They remove the
// manifest from the list of manifests and from its subject's list of referrers, and they schedule
// reviews of the objects that it referred to.
//
// The removals have the timestamp of the deletion, which is just above the timestamp of the deleted
// version. They therefore cannot remove the entries of a later push, which are newer.
func (s *Store) unlistEntries(ctx context.Context, repository string, d digest.Digest, rec *format.Record) ([]store.Entries, error) {
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	reviews, err := s.referenceReviews(ctx, repository, rec, m.MediaType)
	if err != nil {
		return nil, err
	}
	gone := []format.ListEntry{format.Drop(db.PackDigest(d), rec.Timestamp)}
	lists := []store.Entries{{List: db.ManifestsList(repository), Entries: gone}}
	if m.Subject != "" {
		lists = append(lists, store.Entries{List: db.ReferrersList(repository, m.Subject), Entries: gone})
	}
	return append(lists, reviews...), nil
}

// referenceReviews returns the list entries that schedule a review of each blob and child of the
// deleted manifest rec. The links are reviewed at once, so that their wait overlaps the restore
// period. The children stay until that period has ended.
func (s *Store) referenceReviews(ctx context.Context, repository string, rec *format.Record, mediaType string) (lists []store.Entries, err error) {
	content, err := s.db.Content(ctx, rec)
	if quorum.LostEverywhere(err) {
		// The manifest's content is lost, so its blobs and children are unknown. fsck finds those
		// that have become garbage.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	doc, err := s.db.ParseManifest(content, mediaType)
	if errors.Is(err, db.ErrManifestInvalid) {
		// The manifest was accepted when it was pushed, but the validation rules have changed
		// since.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var links, children []db.Review
	for _, r := range doc.References {
		if r.Child {
			children = append(children, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: r.Digest})
		}
		links = append(links, db.Review{Kind: db.ReviewLink, Repository: repository, Digest: r.Digest})
	}
	if len(links) > 0 {
		lists = append(lists, db.ReviewEntriesDueIn(s.db.ReviewHourAfter(s.opt.Now()), s.records.Now(), links...))
	}
	if len(children) > 0 {
		lists = append(lists, s.db.ReviewEntries(s.records.Now(), children...))
	}
	return lists, nil
}

// RestorableUntil returns the time until which a deleted manifest is guaranteed to be restorable.
// It returns the zero time if the manifest is not deleted, or is already erased.
func (s *Store) RestorableUntil(ctx context.Context, repository string, d digest.Digest) (time.Time, error) {
	rec, err := s.Records().Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return time.Time{}, err
	}
	if !db.Restorable(rec) {
		return time.Time{}, nil
	}
	return s.db.RestorableUntil(rec), nil
}
