package gc

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Eviction is a request to remove a mirrored manifest from the cache.
type Eviction struct {
	Repository string
	Digest     digest.Digest
	By         string // the user name that tag histories record for the eviction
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
// nothing else needs. Unlike Purge, it ignores the rules that protect tags, and never removes
// content that a client has pushed. It fails with ErrPushed if a client has pushed the manifest,
// and with *images.InUseError while an index lists it.
//
// The caller must first call store.Records.VerifyBalanced, because a record that is being
// rebalanced between nodes could look missing.
func (c *Collector) Evict(ctx context.Context, e Eviction) error {
	p := &purge{
		collection: &collection{Collector: c, now: c.opt.Now()},
		request:    Purge{Repository: e.Repository, Digest: e.Digest, By: e.By},
		evicts:     true, mirrored: e.MirroredAt, gentle: !e.SkipTrash,
	}
	_, err := p.manifest(ctx)
	return err
}

// checkEvictable fails with ErrPushed if the purge is an eviction and the manifest was pushed
// rather than mirrored.
func (p *purge) checkEvictable(rec *format.Record) error {
	if p.evicts && !db.WasMirrored(rec) {
		return ErrPushed
	}
	return nil
}

// delete deletes the manifest with its tags.
func (p *purge) delete(ctx context.Context) error {
	repository, d := p.request.Repository, p.request.Digest
	if !p.evicts {
		return p.images.DeleteManifestForPurge(ctx, repository, d, p.request.By)
	}
	ctx, cancel := p.db.Detach(ctx)
	defer cancel()
	return p.db.Retry(ctx, "delete manifest "+repository+"@"+string(d), func(format.Timestamp) error {
		rec, err := p.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil || !db.Visible(rec) {
			return err
		}
		if err := p.checkEvictable(rec); err != nil {
			return err
		}
		return p.images.DeleteUnless(ctx, repository, d, rec, p.request.By, p.checkDeletable)
	})
}

// waitsForManifest reports whether an eviction must keep a mirrored blob, because a client has
// recently pushed the same blob to the repository and may still push a manifest for it. If no
// manifest follows, garbage collection removes the blob later. The result is always false if the
// purge is not an eviction.
func (p *purge) waitsForManifest(ctx context.Context, d digest.Digest) (bool, error) {
	if !p.evicts {
		return false, nil
	}
	links, err := p.records.ListEverywhere(ctx, db.BlobBackrefList(d))
	if err != nil {
		return false, err
	}
	e, ok := links.Get(p.request.Repository)
	return ok && !e.Dropped() && e.Timestamp > p.mirrored(d) && p.db.MayArrive(e.Timestamp), nil
}
