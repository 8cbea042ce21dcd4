package gc

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Eviction is a request to remove a mirrored manifest from the cache.
type Eviction struct {
	Repository string
	Digest     digest.Digest
	Gate       *images.Gate // for the way permit.Eviction
	// SkipTrash removes content immediately instead of moving it to the trash. Reads of that
	// content that are in progress then fail.
	SkipTrash bool
	// MirroredAt returns the time at which a blob of the repository was mirrored.
	MirroredAt func(blob digest.Digest) format.Timestamp
}

// ErrPushed means that a mirrored manifest cannot be evicted, because a client has since pushed the
// same manifest.
var ErrPushed = errors.New("a client has pushed the mirrored manifest")

// Evict permanently removes a manifest from the pull-through cache, together with the blobs that
// nothing else needs. Unlike Purge, it never removes content that a client has pushed. It fails
// with ErrPushed if a client has pushed the manifest, with images.ErrRunning, and with
// *images.InUseError while an index lists it.
//
// The caller must first call store.Records.VerifyBalanced, because a record that is being
// rebalanced between nodes could look missing.
func (c *Collector) Evict(ctx context.Context, e Eviction) error {
	p := &purge{collection: c.newCollection(evicting), repository: e.Repository, mirroredAt: e.MirroredAt}
	p.gate = e.Gate
	if e.SkipTrash {
		p.mode = evictingNow
	}
	parts, err := p.manifest(ctx, e.Digest, p.deleteMirrored)
	if err != nil {
		return err
	}
	if parts == nil {
		return nil
	}
	return p.blobs(ctx, parts.Blobs)
}

// deleteMirrored deletes a mirrored manifest with its tags.
func (p *purge) deleteMirrored(ctx context.Context, image *images.ManifestPermit, d digest.Digest, _ *format.Record) error {
	return p.db.Retry(ctx, "delete manifest "+p.repository+"@"+string(d), func(format.Timestamp) error {
		rec, err := p.records.Read(ctx, db.ManifestKey(p.repository, d))
		if err != nil {
			return err
		}
		if !db.Visible(rec) {
			return nil
		}
		if !p.mode.mayErase(rec) {
			return ErrPushed
		}
		return image.DeleteUnless(ctx, rec, images.AnyTag)
	})
}

// waitsForManifest reports whether an eviction must keep a mirrored blob, because a client has
// recently pushed the same blob to the repository and may still push a manifest for it. If no
// manifest follows, garbage collection removes the blob later.
func (p *purge) waitsForManifest(ctx context.Context, d digest.Digest) (bool, error) {
	links, err := p.records.ListEverywhere(ctx, db.BlobBackrefList(d))
	if err != nil {
		return false, err
	}
	e, ok := links.Get(p.repository)
	return ok && !e.Dropped() && e.Timestamp > p.mirroredAt(d) && p.db.MayArrive(e.Timestamp), nil
}
