package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Purge is a request to remove a manifest or blob immediately and permanently.
type Purge struct {
	Repository string
	Digest     digest.Digest // the digest of a manifest or a blob
	By         string        // the user; "" if unknown
	DryRun     bool
}

// Purged describes what a purge removed or, in a dry run, would remove.
type Purged struct {
	Manifest bool
	Tags     []string // tags that were deleted with the manifest
	// Children lists the manifests that the purged index refers to. They are not purged with it.
	Children []digest.Digest
	// Attachments lists the manifest's referrers, and the manifests of its attached tags. They are
	// not purged with it either.
	Attachments []digest.Digest
	// Blobs lists the blobs removed from the repository: the requested blob, or the blobs that only
	// the manifest used.
	Blobs []digest.Digest
	// Gone is the subset of Blobs that no other repository has, and whose content was therefore
	// removed too.
	Gone  []digest.Digest
	Bytes int64 // the total size of the blobs in Gone
	// Evicted lists the blobs in Gone whose content was only in the bucket. The purge does not
	// delete their objects from the bucket.
	Evicted []digest.Digest
	// Shared lists the blobs that remain because they are still referenced.
	Shared []SharedBlob
}

// SharedBlob is a blob that a purge kept. Either the repository still needs the blob, or another
// repository still needs its content.
type SharedBlob struct {
	Digest digest.Digest
	User   string // what still refers to the blob: a manifest's digest, or a repository's name
}

// Purge removes a blob or a manifest from every group. With a manifest, it also removes the blobs
// that nothing else needs. There is no grace period: nothing can be restored, and running downloads
// of the removed blobs fail. Every group must answer.
//
// Purge fails with *InUseError while the target is referenced, with *PolicyError if one of its tags
// is immutable, and with ErrManifestUnknown if the repository has no such manifest or blob.
//
// A concurrent push is safe, because Purge marks its target for deletion before it reads the
// target's back-references. Either Purge sees the push's back-reference, or the push finds that the
// content is missing.
func (c *Collector) Purge(ctx context.Context, request Purge) (done Purged, err error) {
	if err := images.CheckRepository(request.Repository); err != nil {
		return done, err
	}
	if err := images.CheckDigest(request.Digest); err != nil {
		return done, err
	}
	if request.DryRun {
		request.DryRun = false
		err = c.dryRun(func(scratch *Collector) error {
			done, err = scratch.Purge(ctx, request)
			return err
		})
		return done, err
	}
	ctx = kv.Reclaim(ctx)
	if err := c.records.VerifyBalanced(ctx); err != nil {
		return done, fmt.Errorf("purge: %w", err)
	}
	p := &purge{
		collection: &collection{Collector: c, seen: make(map[string]bool), now: c.opt.Now()},
		request:    request,
	}
	if found, err := p.manifest(ctx); found || err != nil {
		return p.result, errors.Join(err, p.listAttachments(ctx))
	}
	link, err := c.records.ReadEverywhere(ctx, db.LinkKey(request.Repository, request.Digest))
	if err != nil {
		return done, err
	}
	if link == nil {
		return done, p.absentManifest(ctx)
	}
	// Continue even if the blob's link to the repository is already a tombstone. An earlier purge
	// may have been interrupted after it removed the link, but before it removed the content.
	user, err := p.blob(ctx, request.Digest)
	if err == nil && user != "" {
		err = &images.InUseError{Digest: request.Digest, User: user}
	}
	return p.result, err
}

// listAttachments fills in the attachments of a purged manifest.
func (p *purge) listAttachments(ctx context.Context) error {
	if !p.result.Manifest {
		return nil
	}
	attachments, err := p.dependents(ctx, p.request.Repository, p.request.Digest)
	if err != nil {
		return err
	}
	for _, d := range attachments {
		rec, err := p.records.Read(ctx, db.ManifestKey(p.request.Repository, d))
		if err != nil {
			return err
		}
		if db.Visible(rec) || db.Restorable(rec) {
			p.result.Attachments = append(p.result.Attachments, d)
		}
	}
	return nil
}

// absentManifest returns the error for a purge of a digest that the repository does not have. If
// the digest belongs to a manifest that garbage collection has already erased, absentManifest also
// marks the manifest's tombstone as purged. Backups still contain the manifest, and the mark keeps
// an import from restoring it.
func (p *purge) absentManifest(ctx context.Context) error {
	name, key := images.Name(p.request.Repository, "", p.request.Digest), db.ManifestKey(p.request.Repository, p.request.Digest)
	rec, err := p.records.ReadEverywhere(ctx, key)
	if err != nil {
		return err
	}
	if rec == nil || rec.State != format.StateTombstone {
		return fmt.Errorf("%s: %w or blob", name, images.ErrManifestUnknown)
	}
	if err := p.markPurged(ctx, key); err != nil {
		return err
	}
	return fmt.Errorf("%s: %w: it was already erased, so a purge only keeps import from restoring it; purge its remaining blobs by their digests",
		name, images.ErrManifestUnknown)
}

// purge holds the state of a running Purge.
type purge struct {
	*collection
	request Purge
	result  Purged
	// evicts is true if the purge evicts an image from the pull-through cache. An eviction ignores
	// the rules that protect tags, because the image can be fetched again. It never removes content
	// that a client has pushed. That includes deleted images that can still be restored, and blobs
	// whose manifest has not arrived yet.
	evicts bool
	// mirrored returns the time at which a blob was mirrored. It is used only if the field evicts
	// is true.
	mirrored func(d digest.Digest) format.Timestamp
	// If gentle is true, content is moved to the trash, where current readers can still read it,
	// instead of being removed immediately.
	gentle bool
}

// manifest deletes a manifest, erases its record, and removes the blobs that nothing else needs.
// The result found is false if there is no such manifest. If the manifest is pushed again
// concurrently, the purge starts over.
func (p *purge) manifest(ctx context.Context) (found bool, err error) {
	var references []db.Reference
	key := db.ManifestKey(p.request.Repository, p.request.Digest)
	err = p.db.Retry(ctx, "purge "+key, func(format.Timestamp) error {
		rec, err := p.records.ReadEverywhere(ctx, key)
		if err != nil || !db.Visible(rec) && !db.Restorable(rec) {
			return err
		}
		found = true
		references, err = p.eraseManifest(ctx, rec)
		return err
	})
	if err != nil || !found {
		p.result = Purged{}
		return found, err
	}
	p.result.Manifest = true
	if err := p.scheduleReferrers(ctx); err != nil {
		return true, err
	}
	return true, p.blobs(ctx, references)
}

// eraseManifest deletes a manifest with its tags, and erases its record. It returns what the
// manifest refers to. It fails with db.ErrConflict if the manifest was pushed again.
func (p *purge) eraseManifest(ctx context.Context, rec *format.Record) ([]db.Reference, error) {
	repository, d := p.request.Repository, p.request.Digest
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	if err := p.checkEvictable(rec); err != nil {
		return nil, err
	}
	content, err := p.db.Content(ctx, rec)
	if err != nil {
		return nil, err
	}
	doc, err := p.db.ParseManifest(content, m.MediaType)
	if errors.Is(err, db.ErrManifestInvalid) {
		// The manifest was accepted when it was pushed, but the validation rules have changed
		// since. Purge it anyway, as if it referred to nothing.
		doc = &db.Document{}
	} else if err != nil {
		return nil, err
	}
	if u, err := p.db.ManifestUses(ctx, repository, d); err != nil {
		return nil, err
	} else if u.Current != "" {
		return nil, &images.InUseError{Digest: d, User: u.Current}
	}
	tags, err := p.db.CurrentTags(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	for _, tag := range tags {
		if err := p.checkDeletable(tag); err != nil {
			return nil, err
		}
	}
	// The manifest's attached tags are deleted with it.
	for _, name := range images.AttachedTags(d) {
		if t, err := p.db.ReadTag(ctx, repository, name); err != nil {
			return nil, err
		} else if t.Digest != "" {
			tags = append(tags, name)
		}
	}
	if db.Visible(rec) || db.Revivable(rec) {
		if err := p.delete(ctx); err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return nil, err
		}
	} else if err := p.images.FinishDeletion(ctx, repository, d, rec, p.request.By); err != nil {
		return nil, err
	}
	for _, tag := range tags {
		if !slices.Contains(p.result.Tags, tag) {
			p.result.Tags = append(p.result.Tags, tag)
		}
	}
	if err := p.db.RemoveScan(ctx, repository, d, !p.gentle); err != nil {
		return nil, err
	}
	return doc.References, p.erase(ctx, rec.Name, func(rec *format.Record) bool {
		return rec.State == format.StateDeleted && p.checkEvictable(rec) == nil
	})
}

// scheduleReferrers asks garbage collection to check the referrers of the purged manifest, so that
// they are removed too.
func (p *purge) scheduleReferrers(ctx context.Context) error {
	referrers, err := p.records.List(ctx, db.ReferrersList(p.request.Repository, p.request.Digest))
	if err != nil {
		return err
	}
	var reviews []db.Review
	for e := range referrers.ByAge() {
		if referrer, err := db.UnpackDigest(e.Name); err == nil && !e.Dropped() {
			reviews = append(reviews, db.Review{Kind: db.ReviewManifest, Repository: p.request.Repository, Digest: referrer})
		}
	}
	return p.db.ScheduleReviews(ctx, p.records.Now(), reviews...)
}

// checkDeletable returns an error if a rule protects a tag from deletion. The rule then also
// protects the tag's manifest.
func (p *purge) checkDeletable(tag string) error {
	if p.evicts {
		return nil
	}
	return p.db.CheckDeletable(p.request.Repository, tag)
}

// mayReturn reports whether an undelete can still restore the link, so that the blob's content must
// be kept. Only evictions and FreeQuota allow that.
func (p *purge) mayReturn(link *format.Record) bool {
	return (p.evicts || p.only != nil) && link.Attrs[db.AttrPurged] == nil && p.db.RestorableUntil(link).After(p.now)
}

// userName formats a back-reference for use in messages. If the back-reference names a manifest,
// the result is that manifest's digest. Any other back-reference is returned unchanged.
func userName(user string) string {
	if d, tag, err := db.ParseBackref(user); err == nil && tag == "" {
		return string(d)
	}
	return user
}

// currentUses finds out whether an object is in use, by reading its back-reference list from all
// groups. For each entry, it calls the given function, which reads the record that the entry names,
// and reports whether that record needs the object.
//
// u.Current is the newest entry whose record needs the object. u.Pending is a recent entry whose
// record a push may be about to write. An old entry without a record is ignored.
func (p *purge) currentUses(ctx context.Context, list string, needs func(user string) (*format.Record, bool, error)) (u db.Uses, err error) {
	l, err := p.records.ListEverywhere(ctx, list)
	if err != nil {
		return u, err
	}
	if l.Damaged() {
		return u, fmt.Errorf("%s is incomplete: run \"scrub\", then try again", list)
	}
	for e := range l.ByAge() {
		if e.Dropped() {
			continue
		}
		rec, needed, err := needs(e.Name)
		switch {
		case err != nil:
			return u, err
		case needed:
			u.Current = e.Name
			return u, nil
		case u.Pending == "" && p.opt.Now().Sub(e.Timestamp.Time()) < min(db.PendingUseTimeout, p.opt.Grace) && !db.Superseded(rec, e.Timestamp):
			u.Pending = e.Name
		}
	}
	return u, nil
}
