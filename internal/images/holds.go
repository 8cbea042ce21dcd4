package images

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file defines what keeps (holds) a manifest, so that it is not garbage collected. Garbage
// collection, retention, and the size measurements all use this definition. A manifest is held by:
//
//   - a tag that points to it,
//   - an existing index that lists it, or
//   - its subject, for as long as the subject exists.
//
// A damaged tag, index, or subject counts as existing.
//
// A mutable digest tag (see attached.go) is a weaker holder, because "cosign copy" gives one to an
// index and to each of its platforms. It does not hold the platform of a deleted index that had a
// digest tag too. Callers also disregard it when they delete the manifest's last other tag, or are
// asked to delete leftovers.
//
// A manifest without a holder is an orphan if it belonged to an index or an image that was deleted.
// Garbage collection removes orphans. Other manifests stay until a user or a retention rule deletes
// them. Neither garbage collection nor retention deletes a running image; see package running.

// HoldQuery is the argument of Store.Holds. It asks which tag, index, or subject keeps an existing
// manifest from being garbage collected.
type HoldQuery struct {
	Repository string
	Digest     digest.Digest
	Record     *format.Record // the manifest's record
	// IgnoredTags and IgnoredManifests are treated as if they were already deleted.
	IgnoredTags      map[string]bool
	IgnoredManifests map[digest.Digest]bool
	From             db.Reads // default: db.Majority
}

// Holds describes what keeps a manifest from being garbage collected. The search stops at the first
// tag or manifest that keeps it, so the other fields are incomplete if Holder is set.
type Holds struct {
	// Holder is a tag, or the digest of an index or subject, that keeps the manifest; "" if there
	// is none.
	Holder string
	// DigestTag is the manifest's mutable digest tag if nothing else keeps the manifest, but
	// another tag or an index has referred to it. Holder is then this tag or "", and no field is
	// partial.
	DigestTag string
	// Leftover reports whether Holder is DigestTag, and the manifest would be an untagged image
	// without that tag, rather than an orphan.
	Leftover bool
	// Orphaned reports whether the manifest has no holder, and belonged to a deleted index or
	// image.
	Orphaned bool
	// Parents lists the deleted indexes and images that the manifest belonged to. It omits indexes
	// whose push never succeeded.
	Parents []Parent
	// OtherTags lists the tags that appear in the manifest's back-references but do not keep the
	// manifest, for example because they now point to another manifest.
	OtherTags []*db.Tag
	// Announced is the time of the newest back-reference whose tag or index does not keep the
	// manifest now, but could still be written by a push. It is 0 if there is none. The caller must
	// judge from this time whether that push may still be in progress.
	Announced format.Timestamp
	// Repushed is the time at which the manifest was pushed again by digest, if that happened after
	// a tag or an index last referred to it. Otherwise, it is 0.
	Repushed format.Timestamp
	// NewestBackref is the time of the last change to the manifest's back-references.
	NewestBackref format.Timestamp
}

// IsUnheld reports whether nothing keeps the manifest. With leftovers, that includes a Leftover.
func (h Holds) IsUnheld(leftovers bool) bool { return h.Holder == "" || (leftovers && h.Leftover) }

// GoesWithLastTag reports whether the deletion of HoldQuery.IgnoredTags deletes the manifest too.
func (h Holds) GoesWithLastTag() bool { return h.Holder == "" || h.Holder == h.DigestTag }

// Parent is a deleted index that listed a manifest, or a deleted image that the manifest was
// attached to.
type Parent struct {
	Digest digest.Digest
	Record *format.Record
}

// Holds finds the tag, index, or subject that keeps a manifest from being garbage collected. If
// there is none, the result says whether the manifest belonged to a deleted index or image.
func (s *Store) Holds(ctx context.Context, q HoldQuery) (Holds, error) {
	f := &holdFinder{HoldQuery: q, store: s}
	users, err := s.db.Users(ctx, q.From, db.Object{Repository: q.Repository, Digest: q.Digest})
	if err != nil {
		return Holds{}, err
	}
	if err := f.find(ctx, users); err != nil {
		return Holds{}, err
	}
	f.Orphaned = f.Orphaned && f.Holder == ""
	f.Repushed = Repushed(q.Record, users.Backrefs)
	f.NewestBackref = users.Backrefs.Newest()
	return f.Holds, nil
}

// Repushed returns when a client pushed an existing manifest again by digest, without a tag. Such a
// push usually means that a new tag or index is about to refer to the manifest.
//
// The push counts only if it is newer than all of the manifest's back-references, and if there is
// at least one back-reference. Otherwise, the result is 0.
func Repushed(rec *format.Record, backrefs *store.List) format.Timestamp {
	if !db.Visible(rec) || backrefs.Len() == 0 || db.WasMirrored(rec) {
		return 0
	}
	pushed := pushTime(rec)
	for e := range backrefs.All() {
		if e.Timestamp >= pushed {
			return 0
		}
	}
	return pushed
}

// pushTime returns when an existing manifest was last pushed in a way that reset its age. Such a
// push sets both Mtime and Timestamp. Other writes advance only one of the two, so pushTime takes
// the earlier value. For example, a mark for deletion advances Mtime, and a repeated push of a tag
// may advance only Timestamp.
func pushTime(rec *format.Record) format.Timestamp { return min(rec.Mtime, rec.Timestamp).Step(0) }

// holdFinder holds the state of a running HoldQuery.
type holdFinder struct {
	HoldQuery
	Holds
	store         *Store
	formerIndexes []digest.Digest // the indexes among Parents
}

// find searches for a tag or manifest that keeps the queried manifest, and stores the first match
// in f.Holder. It examines the back-references, newest first, then the manifest's subject, and
// finally its digest tag.
func (f *holdFinder) find(ctx context.Context, users db.Users) error {
	for user, err := range users.Read(ctx, nil) {
		switch {
		case err != nil:
			return err
		case user.Kind == db.TagUser:
			err = f.addTag(ctx, user.Name, user.Announced())
		case user.Keeps() && !f.IgnoredManifests[digest.Digest(user.Name)]:
			f.Holder = user.Name
		default:
			f.addFormerIndex(user)
		}
		if err != nil {
			return err
		}
		if f.Holder != "" {
			return nil
		}
	}
	m, err := db.DescribeManifest(f.Digest, f.Record)
	if err != nil {
		return err
	}
	if m.Subject != "" {
		exists, err := f.addImage(ctx, m.Subject)
		if err != nil {
			return err
		}
		if exists {
			f.Holder = string(m.Subject)
			return nil
		}
	}
	return f.addDigestTag(ctx, users.Backrefs.Len() > 1)
}

// addDigestTag decides whether a mutable digest tag keeps a manifest that has no other holder.
func (f *holdFinder) addDigestTag(ctx context.Context, hadOtherUsers bool) error {
	name := DigestTag(f.Digest)
	if !slices.ContainsFunc(f.OtherTags, func(t *db.Tag) bool { return t.Name == name && t.Digest == f.Digest }) {
		return nil
	}
	if hadOtherUsers {
		f.DigestTag = name
	}
	if f.Orphaned && db.WasMirrored(f.Record) { // Upstream can provide it again.
		return nil
	}
	for _, index := range f.formerIndexes {
		t, err := f.store.db.ReadTag(ctx, f.Repository, DigestTag(index))
		if err != nil {
			return err
		}
		if t.Digest == index || slices.ContainsFunc(t.History, func(c db.TagChange) bool { return c.Digest == index }) {
			return nil
		}
	}
	f.Holder = name
	f.Leftover = hadOtherUsers && !f.Orphaned
	return nil
}

func (f *holdFinder) addTag(ctx context.Context, name string, announced format.Timestamp) error {
	t, err := f.store.db.ReadTag(ctx, f.Repository, name)
	if err != nil {
		return err
	}
	holds := t.Digest == f.Digest && !f.IgnoredTags[name] && !f.store.GoesWithImage(f.Repository, name, f.Digest)
	if image := AttachedTo(name); image != "" && image != f.Digest {
		exists, err := f.addImage(ctx, image)
		if err != nil {
			return err
		}
		// If the query pretends that the image is deleted, ignore its attached tag too, because
		// deleting an image also deletes that tag.
		holds = holds && (exists || !f.IgnoredManifests[image])
	}
	if holds || db.Damaged(t.Record) {
		f.Holder = name
		return nil
	}
	f.OtherTags, f.Announced = append(f.OtherTags, t), max(f.Announced, announced)
	return nil
}

func (f *holdFinder) addFormerIndex(index db.User) {
	rec := index.Record
	if rec != nil && rec.State == format.StateTombstone && rec.Mtime < pushTime(f.Record) {
		// The manifest was pushed again after the deleted index was permanently removed. That push
		// is independent of the index, so the index's deletion does not make the manifest an
		// orphan.
		return
	}
	if rec != nil && rec.Attrs[db.AttrReleased] != nil { // The index was purged for another platform.
		return
	}
	f.Announced = max(f.Announced, index.Announced())
	f.Orphaned = true
	if rec != nil {
		f.Parents = append(f.Parents, Parent{digest.Digest(index.Name), rec})
		f.formerIndexes = append(f.formerIndexes, digest.Digest(index.Name))
	}
}

// addImage reads the record of an image that the manifest is attached to, and reports whether the
// image exists. If the image was deleted, addImage adds it to f.Parents and marks the manifest as
// orphaned. An image that was never pushed does not make the manifest an orphan, because
// attachments may arrive before their image.
func (f *holdFinder) addImage(ctx context.Context, image digest.Digest) (exists bool, err error) {
	rec, err := f.store.db.Read(ctx, f.From, db.ManifestKey(f.Repository, image))
	switch {
	case err != nil:
		return false, err
	case rec == nil || rec.Attrs[db.AttrRefused] != nil:
		return false, nil
	case (db.Visible(rec) || db.Revivable(rec) || db.Damaged(rec)) && !f.IgnoredManifests[image]:
		return true, nil
	case db.WasMirrored(rec) && !db.WasMirrored(f.Record):
		// The image came from an upstream registry and was removed from the cache, but its
		// attachment was pushed by a client. Treat the image as existing, to keep the attachment:
		// upstream can provide the image again, but not the attachment.
		return true, nil
	}
	f.Orphaned, f.Parents = true, append(f.Parents, Parent{image, rec})
	return false, nil
}
