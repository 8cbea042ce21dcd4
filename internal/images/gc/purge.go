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
	// UnfinishedPush means that a push of the manifest did not end in time. If that push is still
	// running, it may store the manifest again.
	UnfinishedPush bool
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
	// Repositories lists up to MaxSharing other repositories that have the blob, sorted. Only
	// Collector.Purge sets it.
	Repositories []string
	More         bool // further repositories may have the blob
}

// MaxSharing limits how many repositories a purge names for each blob that it keeps.
const MaxSharing = 100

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
	if err := c.images.RequireTeamRules(ctx, request.Repository, false); err != nil {
		return done, err
	}
	p := &purge{collection: c.newCollection(purging), repository: request.Repository, by: request.By}
	err = p.manifestOrBlob(ctx, request.Digest)
	for i := range p.result.Shared {
		if err := p.listRepositories(ctx, &p.result.Shared[i]); err != nil {
			p.result.Shared[i].More = true // The removal itself has not failed.
		}
	}
	return p.result, err
}

// A purge removes manifests and blobs from one repository without a grace period. Every mode except
// scheduled uses it.
type purge struct {
	*collection
	repository string
	by         string
	mirroredAt func(blob digest.Digest) format.Timestamp // only for an eviction
	result     Purged
}

func (p *purge) manifestOrBlob(ctx context.Context, d digest.Digest) error {
	err := p.manifest(ctx, d)
	if p.result.Manifest {
		return errors.Join(err, p.listAttachments(ctx, d))
	}
	if err != nil {
		return err
	}
	link, err := p.records.ReadEverywhere(ctx, db.LinkKey(p.repository, d))
	if err != nil {
		return err
	}
	if link == nil {
		return p.absentManifest(ctx, d)
	}
	// Even if the link is a tombstone, an interrupted purge may have left the blob.
	keeper, err := p.blob(ctx, d)
	if err == nil && keeper != "" {
		return &images.InUseError{Digest: d, User: keeper}
	}
	return err
}

// manifest erases a manifest if it exists, and removes the blobs that nothing else needs. If the
// manifest is pushed again concurrently, the purge starts over.
func (p *purge) manifest(ctx context.Context, d digest.Digest) error {
	var references []db.Reference
	key := db.ManifestKey(p.repository, d)
	err := p.db.Retry(ctx, "purge "+key, func(format.Timestamp) error {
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
		p.result.Manifest = true
		references, err = p.images.StoredReferences(ctx, d, rec)
		if err != nil {
			return err
		}
		return p.eraseManifest(ctx, d, rec)
	})
	if err != nil {
		p.result = Purged{}
		return err
	}
	if !p.result.Manifest {
		p.result = Purged{}
		return nil
	}
	if _, err := p.scheduleReferrers(ctx, p.repository, d); err != nil {
		return err
	}
	return p.blobs(ctx, references)
}

func hasContent(manifest *format.Record) bool { return db.Visible(manifest) || db.Restorable(manifest) }

// eraseManifest deletes a manifest with its tags, and erases its record. It fails with
// db.ErrConflict if the manifest was pushed again.
func (p *purge) eraseManifest(ctx context.Context, d digest.Digest, rec *format.Record) error {
	tags, err := p.tagsToDelete(ctx, d)
	if err != nil {
		return err
	}
	switch {
	case db.Restorable(rec):
		err = p.images.FinishDeletion(ctx, p.repository, d, rec, p.by)
	case p.mode.evicts():
		err = p.deleteMirrored(ctx, d)
	default:
		var wasPinned bool
		wasPinned, err = p.images.DeleteManifestForPurge(ctx, p.repository, d, p.by)
		p.result.UnfinishedPush = p.result.UnfinishedPush || wasPinned
	}
	if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
		return err
	}
	for _, tag := range tags {
		if !slices.Contains(p.result.Tags, tag) {
			p.result.Tags = append(p.result.Tags, tag)
		}
	}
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
	return p.erase(ctx, deleted)
}

// tagsToDelete returns a manifest's tags and attached tags. It fails if an index or an immutable
// tag keeps the manifest.
func (p *purge) tagsToDelete(ctx context.Context, d digest.Digest) ([]string, error) {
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
	for _, tag := range tags {
		if err := p.db.CheckDeletable(p.repository, tag); err != nil && !p.mode.evicts() {
			return nil, err
		}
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

// listAttachments adds the attachments of a purged manifest to the result.
func (p *purge) listAttachments(ctx context.Context, d digest.Digest) error {
	attachments, err := p.dependents(ctx, p.repository, d)
	if err != nil {
		return err
	}
	for _, attachment := range attachments {
		rec, err := p.records.Read(ctx, db.ManifestKey(p.repository, attachment))
		if err != nil {
			return err
		}
		if hasContent(rec) {
			p.result.Attachments = append(p.result.Attachments, attachment)
		}
	}
	return nil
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
	return fmt.Errorf("%s: %w: it was already erased, so a purge only keeps import from restoring it; purge its remaining blobs by their digests",
		name, images.ErrManifestUnknown)
}
