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

// announceBatch is the number of a manifest's references (layers or children) whose back-references
// are written in one batch. A push writes the back-references before it checks that the references
// exist. A refused push therefore leaves a useless back-reference list for each missing reference
// in the batch, and the batch size limits that waste. One batch is enough for a Docker image, which
// has at most 127 layers.
const announceBatch = 128

// maxAbsent limits how many missing children are recorded for an imported index
// (db.Manifest.Absent), because that list is stored in the index's record.
const maxAbsent = 256

// announceAll adds a back-reference to each blob and child that the manifest refers to. It then
// reads the records of these objects, of the manifest, and of the request's tags. It works in
// batches, so that a push with many references stops at the first batch in which one is missing.
func (p *put) announceAll(ctx context.Context, ts format.Timestamp) (old *format.Record, tags []*db.Tag, err error) {
	for rest := p.doc.References; ; {
		now := rest[:min(len(rest), announceBatch)]
		rest = rest[len(now):]
		if err := p.announce(ctx, ts, now); err != nil {
			return nil, nil, err
		}
		old, tags, err = p.check(ctx, now, true)
		if err != nil || len(rest) == 0 {
			return old, tags, err
		}
	}
}

// announce performs the first writes of a manifest push, which tell garbage collection and
// concurrent deletions what the push needs. It adds the manifest to the back-references of each of
// the given references, and adds the request's tags to the back-references of the manifest. It also
// schedules a later garbage collection check (a review) of the manifest.
func (p *put) announce(ctx context.Context, ts format.Timestamp, references []db.Reference) error {
	s := p.store
	lists := []store.Entries{s.db.ReviewEntries(ts, db.Review{Kind: db.ReviewManifest, Repository: p.repository, Digest: p.Digest})}
	if !p.skipsBackrefs {
		user := []format.ListEntry{format.Add(db.ManifestBackref(p.Digest), ts)}
		for _, r := range references {
			lists = append(lists, store.Entries{List: db.BackrefList(p.repository, r.Digest), Entries: user})
		}
	}
	if len(p.Tags) > 0 {
		entries := make([]format.ListEntry, 0, len(p.Tags))
		for _, name := range p.Tags {
			e := format.Add(db.TagBackref(name), ts)
			e.Value = db.TagEntryValue(p.Pushed)
			if p.restore != nil {
				// Keep the time of the tag's last real push, so that an undelete does not count as
				// a push in db.DB.LastPush.
				e.Value = db.TagEntryValue(p.restore.tagPushed[name])
			}
			entries = append(entries, e)
		}
		lists = append(lists, store.Entries{List: db.BackrefList(p.repository, p.Digest), Entries: entries})
	}
	return s.records.AppendAll(ctx, lists...)
}

// precheck returns an error if the request is already certain to fail. It runs before the request
// adds any back-references, because even the back-reference of a failed push blocks the deletion of
// its target for a while. To save reads, it skips the layers and children that this process has
// already seen in the repository. If a quota applies, it reads all of them, and reserves the quota.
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

// hasSeen reports whether precheck can skip reading r, a layer or child of the pushed manifest. It
// can if r is allowed to be missing, or if this process has already seen either r or the pushed
// manifest in the repository.
func (p *put) hasSeen(r db.Reference) bool {
	return r.Optional || p.skipsBackrefs || p.store.links.get(db.LinkKey(p.repository, r.Digest)) ||
		p.store.catalogued.get(db.ManifestKey(p.repository, r.Digest)) != 0
}

// check reads and validates the given references, the manifest's current record, and the tags of
// the request. The caller passes true for announced if it has already written the back-references.
// In that case, check also revives referenced blobs and manifests that are marked for deletion.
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
	records, err := p.store.records.ReadAll(ctx, names...)
	if err != nil {
		return nil, nil, err
	}
	if err := p.checkOwner(records[1]); err != nil {
		return nil, nil, err
	}
	old, records = records[0], records[2:]
	if tags, err = p.checkTags(records[:len(p.Tags)]); err != nil {
		return nil, nil, err
	}
	if err := p.checkImmutable(ctx, tags); err != nil {
		return nil, nil, err
	}
	records = records[len(p.Tags):]
	found := make([]bool, len(references))
	var g errgroup.Group
	for i, r := range references {
		if r.Child {
			child := records[0]
			records = records[1:]
			g.Go(func() (err error) {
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
	if announced && p.skipsBackrefs && (old == nil || old.State != format.StateLive) {
		p.skipsBackrefs = false
		return nil, nil, db.ErrConflict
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
		}
	}
	if len(missing.Digests) > 0 {
		return nil, nil, missing
	}
	return old, tags, nil
}

// checkOwner refuses a push to a repository that is replicated from another registry (a followed
// repository). rec is the record that names the repository's source (see Owner). The caller reads
// that record in the same batch as the references, so that the check costs no round trip.
func (p *put) checkOwner(rec *format.Record) error {
	o, err := parseOwner(rec)
	if err != nil || p.restore != nil {
		return err
	}
	return o.check(p.repository, p.By)
}

// findChild reports whether a child of an index exists. rec is the child's manifest record. The
// child may also be a blob, because BuildKit lists blobs in indexes. The caller passes true for
// announced if it has already added the index to the child's back-references. In that case,
// findChild restores a child that is being deleted.
func (p *put) findChild(ctx context.Context, r db.Reference, rec *format.Record, announced bool) (_ bool, err error) {
	s := p.store
	if announced && rec != nil && rec.State == format.StateDeleting {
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

// findBlob reports whether a blob exists in the repository. The caller passes true for announced if
// it has already added the manifest to the blob's back-references. In that case, findBlob revives a
// blob that is marked for deletion.
func (p *put) findBlob(ctx context.Context, r db.Reference, link, blob *format.Record, announced bool) (_ bool, err error) {
	s := p.store
	there := func(rec *format.Record) bool { return db.Visible(rec) || !announced && db.Revivable(rec) }
	if announced && db.Revivable(link) {
		if link, err = s.db.Link(ctx, p.repository, r.Digest, link, ""); err != nil {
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

// checkComplete fails with *MissingError if a child of a pushed index was mirrored from an upstream
// registry, and some of the child's own blobs or children are not stored here. The index is refused
// because the mirror might never fetch the missing objects.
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
