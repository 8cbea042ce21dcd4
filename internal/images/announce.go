package images

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// announceBatch is how many of a manifest's layers or children a push handles at a time. The push
// first writes a back-reference for each of them, and only then checks that they exist. If some are
// missing, the push fails and leaves their back-references behind, so the batch size limits that
// garbage. One batch is enough for a Docker image, which has at most 127 layers.
const announceBatch = 128

// maxAbsent limits how many missing children are recorded for an imported index
// (db.Manifest.Absent), because that list is stored in the index's record.
const maxAbsent = 256

// announceAll applies "announce, then read" to the manifest's blobs and children: it adds a
// back-reference to each of them, and then checks that they exist. It works in batches, and stops
// at the first batch with a missing object. It returns the manifest's current record, and the
// current state of the request's tags.
func (p *put) announceAll(ctx context.Context, ts format.Timestamp) (old *format.Record, tags []*db.Tag, err error) {
	for rest := p.doc.References; ; {
		now := rest[:min(len(rest), announceBatch)]
		rest = rest[len(now):]
		if err := p.store.records.WriteSteps(ctx, p.announcement(ts, now)); err != nil {
			return nil, nil, err
		}
		old, tags, err = p.check(ctx, now, true)
		if err != nil {
			return old, tags, err
		}
		if len(rest) == 0 {
			return old, tags, nil
		}
	}
}

// announcement returns the first writes of a manifest push, which tell garbage collection and
// concurrent deletions what the push needs. They are:
//
//   - for each of the given blobs and children, a back-reference to the manifest;
//   - for the manifest, a back-reference to each of the request's tags, and the request's pin;
//   - a review, which makes garbage collection examine the manifest later.
func (p *put) announcement(ts format.Timestamp, references []db.Reference) store.Step {
	lists := []store.Entries{p.store.db.ReviewEntries(ts, db.Review{Kind: db.ReviewManifest, Repository: p.repository, Digest: p.Digest})}
	if !p.skipsBackrefs {
		user := []format.ListEntry{format.Add(db.ManifestBackref(p.Digest), ts)}
		for _, r := range references {
			lists = append(lists, store.Entries{List: db.BackrefList(p.repository, r.Digest), Entries: user})
		}
	}
	own := store.Entries{List: db.BackrefList(p.repository, p.Digest)}
	for _, name := range p.Tags {
		e := format.Add(db.TagBackref(name), ts)
		e.Value = db.TagEntryValue(p.pushedElsewhere())
		if p.restore != nil {
			// Keep the time of the tag's last real push, so that an undelete does not count as a
			// push in db.DB.LastPush.
			e.Value = db.TagEntryValue(p.restore.tagPushed[name])
		}
		own.Entries = append(own.Entries, e)
	}
	if p.pin != nil {
		own = p.pin.Hold(own.Entries...)
	}
	if len(own.Entries) > 0 {
		lists = append(lists, own)
	}
	return store.Step{Appends: lists}
}

// precheck rejects a push that is certain to fail, before the push adds any back-references. That
// matters because a back-reference blocks the deletion of a blob or manifest for a while, even if
// the push has failed.
//
// To save reads, precheck normally skips the layers and children that this process has already seen
// in the repository. If a quota applies, it reads all of them, and reserves quota for the push.
func (p *put) precheck(ctx context.Context) error {
	rules := p.store.db.Rules()
	rest, quota := p.doc.References, len(rules.Scopes(p.repository)) > 0
	if !quota {
		rest = slices.DeleteFunc(slices.Clone(rest), p.hasSeen)
	}
	immutable := slices.ContainsFunc(p.Tags, func(tag string) bool { return rules.ImmutableTag(p.repository, tag) != nil })
	if len(rest) == 0 && !quota && !immutable && !p.conditional() {
		return nil
	}
	for {
		now := rest[:min(len(rest), announceBatch)]
		rest = rest[len(now):]
		if _, _, err := p.check(ctx, now, false); err != nil {
			return err
		}
		if len(rest) == 0 {
			return p.claimQuota(ctx)
		}
	}
}

// hasSeen reports whether precheck can skip reading r, a layer or child of the pushed manifest.
// That is the case if r is optional, if this is a repeated push of the manifest (skipsBackrefs), or
// if this process has already seen r in the repository.
func (p *put) hasSeen(r db.Reference) bool {
	return r.Optional || p.skipsBackrefs || p.store.links.get(db.LinkKey(p.repository, r.Digest)) ||
		p.store.catalogued.get(db.ManifestKey(p.repository, r.Digest)) != 0
}

// check verifies that the given blobs and children exist, and that the request may set its tags. It
// returns the manifest's current record, and the current state of the tags.
//
// announced says whether the caller has already written the back-references. If so, check also
// revives the blobs and children that are marked for deletion.
func (p *put) check(ctx context.Context, references []db.Reference, announced bool) (old *format.Record, tags []*db.Tag, err error) {
	names := []string{p.key, db.OwnerKey(p.repository)}
	for _, name := range p.Tags {
		names = append(names, db.TagKey(p.repository, name))
	}
	for _, r := range references {
		if r.Child {
			names = append(names, db.ManifestKey(p.repository, r.Digest))
		} else {
			names = append(names, db.LinkKey(p.repository, r.Digest), db.BlobKey(r.Digest))
		}
	}
	records, err := p.readForCheck(ctx, names)
	if err != nil {
		return nil, nil, err
	}
	if err := p.gate().checkOwnerForPush(ctx, p.repository, records[1]); err != nil {
		return nil, nil, err
	}
	old, records = records[0], records[2:]
	if tags, err = p.checkTags(records[:len(p.Tags)]); err != nil {
		return nil, nil, err
	}
	if err := p.checkImmutable(ctx, tags); err != nil {
		return nil, nil, err
	}
	if announced {
		if err := p.checkAnnouncement(old); err != nil {
			return nil, nil, err
		}
	}
	records = records[len(p.Tags):]
	found := make([]bool, len(references))
	var g errgroup.Group
	for i, r := range references {
		if r.Child {
			child := records[0]
			records = records[1:]
			g.Go(func() (err error) {
				ctx, release := store.AsWorker(ctx)
				defer release()
				found[i], err = p.findChild(ctx, r, child, announced)
				return err
			})
			continue
		}
		link, blob := records[0], records[1]
		records = records[2:]
		g.Go(func() (err error) {
			found[i], err = p.findBlob(ctx, r, link, blob, announced)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, nil, err
	}
	missing := &MissingError{}
	for i, r := range references {
		switch {
		case found[i]:
		case r.Optional:
			if announced && r.Child && p.Imported && p.Origin == "" && len(p.absent) < maxAbsent && !slices.Contains(p.absent, r.Digest) {
				p.absent = append(p.absent, r.Digest)
			}
		case r.RefusedURL:
			return nil, nil, fmt.Errorf("%w: layer %s is not here, and its URLs are not allowed by validation.manifests.urls.allow", db.ErrManifestInvalid, r.Digest)
		default:
			missing.Digests = append(missing.Digests, r.Digest)
			missing.HasPlatform = missing.HasPlatform || r.Child
		}
	}
	if len(missing.Digests) > 0 {
		return nil, nil, missing
	}
	return old, tags, nil
}

// checkAnnouncement fails with db.ErrConflict unless the back-references to the manifest protect
// its blobs and children. old is the manifest's record. If it is not live, the request must have
// added those back-references itself, with a timestamp that the deletion does not supersede.
func (p *put) checkAnnouncement(old *format.Record) error {
	switch {
	case old != nil && old.State == format.StateLive:
	case p.skipsBackrefs:
		p.skipsBackrefs = false
		return db.ErrConflict
	case old != nil && p.pin != nil && old.Timestamp >= p.pin.Timestamp():
		return cmp.Or(p.store.records.Observe(old.Timestamp, old.Name), db.ErrConflict)
	}
	return nil
}

// readForCheck reads the named records in one batch, and abridges those of the manifest's children.
func (p *put) readForCheck(ctx context.Context, names []string) ([]*format.Record, error) {
	if len(p.doc.Manifests) == 0 {
		return p.store.records.ReadAll(ctx, names...)
	}
	records := make([]*format.Record, len(names))
	return records, p.store.records.EachRecord(ctx, names, func(i int, rec *format.Record) (err error) {
		if names[i] != p.key {
			rec, err = db.AbridgeRecord(rec)
		}
		records[i] = rec
		return err
	})
}

// findChild reports whether a child of an index exists. rec is the child's manifest record. If
// there is no such manifest, findChild looks for a blob, because BuildKit lists blobs in indexes.
//
// announced says whether the caller has already added the index to the child's back-references. If
// so, findChild waits for the child's deletions. It then clears a remaining mark, which defeats a
// deletion that has no pin, such as a purge after its wait.
func (p *put) findChild(ctx context.Context, r db.Reference, rec *format.Record, announced bool) (_ bool, err error) {
	s := p.store
	if announced && p.pin != nil && isMarked(rec) {
		if rec, err = p.awaitDeletions(ctx, r.Digest); err != nil {
			return false, err
		}
	}
	if announced && isMarked(rec) {
		if rec, err = s.bringBack(ctx, p.repository, r.Digest, rec); err != nil {
			return false, err
		}
	}
	if db.Visible(rec) {
		return true, cmp.Or(p.checkSize(r, rec), p.checkComplete(ctx, r, rec))
	}
	link, blob, err := s.db.ReadBlob(ctx, p.repository, r.Digest)
	if err != nil {
		return false, err
	}
	return p.findBlob(ctx, r, link, blob, announced)
}

// findBlob reports whether a blob exists in the repository. announced says whether the caller has
// already added the manifest to the blob's back-references. If so, findBlob revives a blob that is
// marked for deletion.
func (p *put) findBlob(ctx context.Context, r db.Reference, link, blob *format.Record, announced bool) (_ bool, err error) {
	s := p.store
	there := func(rec *format.Record) bool { return db.Visible(rec) || !announced && db.Revivable(rec) }
	if announced && db.Revivable(link) {
		if link, err = p.reviveLink(ctx, r.Digest, link, blob); err != nil {
			return false, err
		}
		if blob, err = s.records.Read(ctx, db.BlobKey(r.Digest)); err != nil {
			return false, err
		}
	}
	if announced && db.Visible(link) {
		if blob, err = s.db.KeepBlob(ctx, blob); err != nil {
			return false, err
		}
	}
	if !there(link) || !there(blob) {
		return false, nil
	}
	if err := s.checkEvicted(ctx, blob); err != nil {
		return false, err
	}
	p.countBlob(r.Digest, link, blob)
	return true, p.checkSize(r, blob)
}

// checkComplete keeps a client from pushing an index with an incomplete child. A child that the
// pull-through cache has fetched may lack some of its own blobs or children, and the cache might
// never fetch them. checkComplete fails with *MissingError for such a child.
func (p *put) checkComplete(ctx context.Context, child db.Reference, rec *format.Record) error {
	if p.Origin != "" || p.restore != nil || child.Optional || !db.WasMirrored(rec) {
		return nil
	}
	content, err := p.store.db.Content(ctx, rec)
	if err != nil {
		return err
	}
	doc, err := p.store.db.ParseManifest(content, "")
	if err != nil {
		return fmt.Errorf("%s: %w", child.Digest, err)
	}
	missing := &MissingError{}
	for _, r := range doc.References {
		key := db.LinkKey(p.repository, r.Digest)
		if r.Child {
			key = db.ManifestKey(p.repository, r.Digest)
		}
		rec, err := p.store.records.Read(ctx, key)
		if err != nil {
			return err
		}
		if !r.Optional && !db.Visible(rec) && !db.Revivable(rec) {
			missing.Digests = append(missing.Digests, r.Digest)
		}
	}
	if len(missing.Digests) > 0 {
		return missing
	}
	return nil
}

// checkSize fails if the size that the manifest states for the blob or child r differs from the
// size in that object's record, rec. Clients that verify sizes could not pull such an image. A
// stated size of 0 means that the size is unknown, and is accepted.
func (p *put) checkSize(r db.Reference, rec *format.Record) error {
	isValidated := p.isOriginal() && !p.store.opt.Validation.Disabled
	if !isValidated || r.Size == 0 || r.Size == rec.Size() {
		return nil
	}
	return fmt.Errorf("%w: %s has %d bytes, not %d", db.ErrManifestInvalid, r.Digest, rec.Size(), r.Size)
}
