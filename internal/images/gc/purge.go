package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Purge is a request to remove a manifest or blob immediately and permanently.
type Purge struct {
	Repository string
	Digest     digest.Digest // the digest of a manifest or a blob
	By         string        // the user; "" if unknown
	DryRun     bool
	// Erased, if not nil, has the parts of manifests that the repository has erased, as a backup
	// knows them.
	Erased map[digest.Digest]Parts
}

// Purged describes what a purge removed or, in a dry run, would remove.
type Purged struct {
	Manifest bool
	Tags     []string // tags that were deleted with the manifest
	// UnfinishedPush means that a push of the manifest did not end in time. If that push is still
	// running, it may store the manifest again.
	UnfinishedPush bool
	// Children lists the platforms that were purged with an index.
	Children []digest.Digest
	// Attachments lists the referrers of the purged manifests, and the manifests of their attached
	// tags, which were purged with them.
	Attachments []digest.Digest
	// Parts describes each purged manifest, including those of earlier attempts.
	Parts map[digest.Digest]Parts
	// Remaining lists the kept platforms and attachments, and the links of other repositories that
	// serve a blob without an image. Package purge finds the other images with a part.
	Remaining []Remaining
	// Blobs lists the blobs removed from the repository: the requested blob, or the blobs that only
	// the purged manifests used.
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
	// Repositories lists up to MaxSharing other repositories that have the blob, sorted. Only
	// Collector.Purge sets it.
	Repositories []string
	More         bool // further repositories may have the blob
}

// MaxSharing limits how many repositories a purge names for each blob that it keeps.
const MaxSharing = 100

// Purge removes a blob or a manifest from every group. With a manifest, it also removes the
// platforms, attachments, and blobs that no other live or restorable image needs. There is no grace
// period: nothing can be restored, and running downloads of the removed blobs fail. Every group
// must answer. Repeating a purge removes what an interruption, or a user that has since been
// erased, made it keep.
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
	p := c.newImagePurge(request.Repository, c.images.Gate(permit.Actor{Way: permit.Purge, Name: request.By}))
	p.erased = request.Erased
	err = p.manifestOrBlob(ctx, request.Digest)
	if err == nil || errors.Is(err, ErrPushInProgress) {
		err = errors.Join(err, p.findLinks(ctx))
	}
	return p.result, err
}

// A purge removes manifests and blobs from one repository without a grace period. Every mode except
// scheduled uses it.
type purge struct {
	*collection
	repository string
	mirroredAt func(blob digest.Digest) format.Timestamp // only for an eviction
	block      *blockScope                               // only for PurgeBlock
	result     Purged
}

// A manifestDeleter deletes the existing version rec of a manifest, with its tags.
type manifestDeleter func(ctx context.Context, image *images.ManifestPermit, d digest.Digest, rec *format.Record) error

// manifest erases a manifest, and returns its parts. The result is nil if the manifest has no
// content. If the manifest is pushed again concurrently, the erasure starts over.
func (p *purge) manifest(ctx context.Context, d digest.Digest, deleteIt manifestDeleter) (parts *Parts, err error) {
	key := db.ManifestKey(p.repository, d)
	err = p.db.Retry(ctx, "purge "+key, func(format.Timestamp) error {
		rec, err := p.records.ReadEverywhere(ctx, key)
		if err != nil {
			return err
		}
		if !hasContent(rec) {
			return nil
		}
		if !p.mode.mayErase(rec) {
			return ErrPushed
		}
		doc, err := p.db.Document(ctx, d, rec)
		if err != nil {
			return err
		}
		parts = partsOf(doc.References)
		if p.mode == purging {
			if err := p.identify(ctx, doc, parts); err != nil {
				return err
			}
		}
		if p.block != nil {
			p.block.narrow(d, doc, parts)
		}
		return p.eraseManifest(ctx, d, rec, parts, deleteIt)
	})
	if err != nil {
		return nil, err
	}
	if parts == nil {
		return nil, nil
	}
	if p.block != nil {
		p.block.onErasure(d, parts)
	}
	_, err = p.scheduleReferrers(ctx, p.repository, d)
	return parts, err
}

func hasContent(manifest *format.Record) bool { return db.Visible(manifest) || db.Restorable(manifest) }

// eraseManifest deletes a manifest with its tags, and erases its record. It fails with
// db.ErrConflict if the manifest was pushed again.
func (p *purge) eraseManifest(ctx context.Context, d digest.Digest, rec *format.Record, parts *Parts, deleteIt manifestDeleter) error {
	image, err := p.gate.PermitManifest(ctx, p.repository, d)
	if err != nil {
		return err
	}
	tags, err := p.tagsToDelete(ctx, image, d)
	if err != nil {
		return err
	}
	switch {
	case !db.Restorable(rec):
		err = deleteIt(ctx, image, d, rec)
	case p.mode == purging:
		err = image.FinishForPurge(ctx, rec)
	default:
		err = image.Finish(ctx, rec)
	}
	if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
		return err
	}
	p.addTags(tags...)
	if err := p.db.RemoveScan(ctx, p.repository, d, !p.mode.usesTrash()); err != nil {
		return err
	}
	deleted, err := p.records.ReadEverywhere(ctx, rec.Name)
	if err != nil {
		return err
	}
	if !db.Restorable(deleted) || !p.mode.mayErase(deleted) {
		return db.ErrConflict
	}
	gone := db.Tombstone(deleted, p.records.Now())
	if p.mode != purging {
		return p.erase(ctx, deleted, gone)
	}
	if !db.Restorable(rec) {
		if err := p.addLateTags(ctx, d, deleted); err != nil {
			return err
		}
	}
	attrs := map[string][]byte{db.AttrParts: parts.encode()}
	if len(parts.Spared) > 0 { // even for a deleted index, which an interrupted purge also leaves
		attrs[db.AttrReleased] = []byte{1}
	}
	gone.SetAttrs(attrs)
	return p.erase(ctx, deleted, gone)
}

func (p *purge) addTags(tags ...string) {
	for _, tag := range tags {
		if !slices.Contains(p.result.Tags, tag) {
			p.result.Tags = append(p.result.Tags, tag)
		}
	}
}

// addLateTags adds the tags that a push has set just before their manifest's deletion.
func (p *purge) addLateTags(ctx context.Context, d digest.Digest, deleted *format.Record) error {
	names, err := p.db.TagsEverSet(ctx, p.repository, d)
	if err != nil {
		return err
	}
	tags, err := p.images.ReadTags(ctx, p.repository, names)
	if err != nil {
		return err
	}
	for _, t := range tags {
		if _, wasDeleted := t.DeletedWith(d, deleted); wasDeleted {
			p.addTags(t.Name)
		}
	}
	return nil
}

// tagsToDelete returns a manifest's tags and attached tags. It fails if an index or an immutable
// tag keeps the manifest.
func (p *purge) tagsToDelete(ctx context.Context, image *images.ManifestPermit, d digest.Digest) ([]string, error) {
	u, err := p.db.ManifestUses(ctx, p.repository, d)
	if err != nil {
		return nil, err
	}
	if u.Current != "" {
		return nil, &images.InUseError{Digest: d, User: u.Current}
	}
	tags, err := p.db.CurrentTags(ctx, p.repository, d)
	if err != nil {
		return nil, err
	}
	if err := image.CheckTags(ctx, tags...); err != nil {
		return nil, err
	}
	for _, name := range images.AttachedTags(d) {
		t, err := p.db.ReadTag(ctx, p.repository, name)
		if err != nil {
			return nil, err
		}
		if t.Digest != "" {
			tags = append(tags, name)
		}
	}
	return tags, nil
}

// absentManifest returns the error for a digest that the repository does not have. If the digest
// belongs to an erased manifest, which backups still contain, it marks that manifest as purged.
func (p *purge) absentManifest(ctx context.Context, d digest.Digest) error {
	name := images.Name(p.repository, "", d)
	rec, err := p.records.ReadEverywhere(ctx, db.ManifestKey(p.repository, d))
	if err != nil {
		return err
	}
	if rec == nil || rec.Exists() {
		return fmt.Errorf("%s: %w or blob", name, images.ErrManifestUnknown)
	}
	if err := p.markPurged(ctx, rec.Name); err != nil {
		return err
	}
	return fmt.Errorf("%s: %w: it was already erased, so a purge only keeps import from restoring it; purge what remains of it by digest, or add --backups",
		name, images.ErrManifestUnknown)
}
