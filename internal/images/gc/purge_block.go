package gc

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// BlockPurge is a request to remove what a block covers. Package blockadmin finds that content.
type BlockPurge struct {
	Block          digest.Digest   // names the block in the tombstones
	Manifests      []db.Object     // each index precedes its platforms
	Layers         []digest.Digest // are removed from every repository, even if no image uses them
	IncludeRunning bool
	DryRun         bool
	// Erased, if not nil, is called for each manifest that is erased, including the attachments.
	Erased func(db.Object)
}

// PurgedBlock describes what PurgeBlock removed or, in a dry run, would remove.
type PurgedBlock struct {
	// Obstacles lists the immutable tags and running images. If there are any, nothing was removed.
	Obstacles []Remaining
	// Remaining lists the requested manifests and layers, and the attachments, that stay.
	Remaining []Remaining
	// Spared lists the other platforms and attestations of the erased indexes.
	Spared []db.Object
	// Content lists the layers, and all purged manifests with their blobs, including those of
	// earlier attempts. Other images may keep some of the blobs.
	Content []digest.Digest
	// These fields are like those of Purged.
	Gone, Evicted  []digest.Digest
	Bytes          int64
	UnfinishedPush bool
}

// PurgeBlock is like Purge for many manifests. It first checks that the gate permits the removal of
// all. Unlike Purge, it leaves the platforms of an index alone, unless they are requested too.
// The others stay as untagged images. The tombstones name the block, so a repetition also removes
// the attachments and blobs that an interruption has left.
func (c *Collector) PurgeBlock(ctx context.Context, request BlockPurge) (done PurgedBlock, err error) {
	if request.DryRun {
		request.DryRun = false
		err = c.dryRun(func(scratch *Collector) error {
			done, err = scratch.PurgeBlock(ctx, request)
			return err
		})
		return done, err
	}
	ctx = kv.Reclaim(ctx)
	if err := c.records.VerifyBalanced(ctx); err != nil {
		return done, fmt.Errorf("purge: %w", err)
	}
	b := &blockPurge{
		Collector: c, request: request, repositories: make(map[string]*imagePurge),
		gate: c.images.Gate(permit.Actor{Way: permit.PurgeBlocked, Name: images.ByPurge, Consents: request.IncludeRunning}),
	}
	for _, m := range request.Manifests {
		b.in(m.Repository).block.isRequested[m.Digest] = true
		if err := b.check(ctx, m); err != nil {
			return b.result, err
		}
	}
	if len(b.result.Obstacles) > 0 {
		return b.result, nil
	}
	err = b.run(ctx)
	return b.summarize(), err
}

// PurgedFor returns the manifests that PurgeBlock has erased for a block.
func (c *Collector) PurgedFor(ctx context.Context, block digest.Digest) (map[db.Object]Parts, error) {
	purged := make(map[db.Object]Parts)
	err := c.images.EachPurge(store.IgnoreGaps(ctx), nil, func(m images.PurgeMarker) error {
		if m.Blob {
			return nil
		}
		rec, err := c.records.Read(ctx, m.Key())
		var parts Parts
		if rec != nil && json.Unmarshal(rec.Attrs[db.AttrParts], &parts) == nil && parts.Block == block {
			purged[db.Object{Repository: m.Repository, Digest: m.Digest}] = parts
		}
		return err
	})
	return purged, err
}

// blockPurge is the state of PurgeBlock.
type blockPurge struct {
	*Collector
	request      BlockPurge
	gate         *images.Gate
	repositories map[string]*imagePurge
	result       PurgedBlock
}

// blockScope is the part of a blockPurge that concerns one repository.
type blockScope struct {
	*blockPurge
	repository  string
	isRequested map[digest.Digest]bool
}

// in returns the purge of one repository.
func (b *blockPurge) in(repository string) *imagePurge {
	p := b.repositories[repository]
	if p == nil {
		p = b.newImagePurge(repository, b.gate)
		p.block = &blockScope{b, repository, make(map[digest.Digest]bool)}
		p.result.Parts = make(map[digest.Digest]Parts)
		b.repositories[repository] = p
	}
	return p
}

// check notes why the gate would refuse the removal of a manifest.
func (b *blockPurge) check(ctx context.Context, m db.Object) error {
	note := func(err error) error {
		if !isRefusal(err) {
			return err
		}
		b.result.Obstacles = append(b.result.Obstacles, Remaining{Repository: m.Repository, Digest: m.Digest, Reason: err.Error()})
		return nil
	}
	_, err := b.gate.PermitManifest(ctx, m.Repository, m.Digest)
	if err := note(err); err != nil {
		return err
	}
	consenting := b.gate.Actor() // A running image can have immutable tags too.
	consenting.Consents = true
	image, err := b.gate.As(consenting).PermitManifest(ctx, m.Repository, m.Digest)
	if err != nil {
		return err
	}
	tags, err := b.db.CurrentTags(ctx, m.Repository, m.Digest)
	for _, tag := range tags {
		err = errors.Join(err, note(image.CheckTags(ctx, tag)))
	}
	return err
}

func (b *blockPurge) run(ctx context.Context) error {
	earlier, err := b.PurgedFor(ctx, b.request.Block)
	if err != nil {
		return err
	}
	for m, parts := range earlier {
		if err := b.in(m.Repository).add(ctx, m.Digest, &parts); err != nil {
			return err
		}
	}
	for _, m := range b.request.Manifests {
		if err := b.in(m.Repository).requested(ctx, m.Digest); err != nil {
			return err
		}
	}
	for _, d := range b.request.Layers {
		links, err := b.db.Users(ctx, db.AllGroups, db.Object{Digest: d})
		if err != nil {
			return err
		}
		for _, repository := range links.Names(db.LinkUser) {
			b.in(repository).addLayers(d)
		}
	}
	var delays error // A push in one repository must not keep the layers in the others.
	for _, repository := range slices.Sorted(maps.Keys(b.repositories)) {
		err := b.in(repository).finish(ctx)
		if err != nil && !errors.Is(err, ErrPushInProgress) {
			return err
		}
		delays = errors.Join(delays, err)
		// An interrupted deletion can leave an empty repository in the catalog.
		if err := b.db.RemoveIfEmpty(ctx, repository); err != nil && !kv.IsDamage(err) {
			return err
		}
	}
	if delays != nil {
		return delays
	}
	return b.confirmLayers(ctx)
}

// requested erases a manifest that the block covers, and notes its dependents and blobs.
func (p *imagePurge) requested(ctx context.Context, d digest.Digest) error {
	parts, err := p.manifest(ctx, d, p.deleteRequested)
	if isRefusal(err) { // A push or a rule has arrived since the check.
		p.result.Remaining = append(p.result.Remaining, Remaining{Repository: p.repository, Digest: d, Reason: err.Error()})
		return nil
	}
	if err != nil {
		return err
	}
	if parts == nil { // It is damaged, or somebody else has just erased it.
		p.addDependents(true, d)
		return nil
	}
	return p.add(ctx, d, parts)
}

// narrow names the block in the parts of a requested manifest. Of an index's manifests, it leaves
// only the requested ones and their attestations.
func (s *blockScope) narrow(d digest.Digest, doc *db.Document, parts *Parts) {
	if !s.isRequested[d] {
		return
	}
	parts.Block = s.request.Block
	for _, entry := range doc.Manifests {
		isAttached := ociindex.IsAttestation(entry) && s.isRequested[ociindex.Subject(entry)]
		if db.IsManifestType(entry.MediaType) && !s.isRequested[entry.Digest] && !isAttached {
			parts.Spared = append(parts.Spared, entry.Digest)
		}
	}
	parts.Children = slices.DeleteFunc(parts.Children, func(child digest.Digest) bool { return slices.Contains(parts.Spared, child) })
}

func (s *blockScope) onErasure(d digest.Digest, parts *Parts) {
	for _, spared := range parts.Spared {
		s.result.Spared = append(s.result.Spared, db.Object{Repository: s.repository, Digest: spared})
	}
	if s.request.Erased != nil {
		s.request.Erased(db.Object{Repository: s.repository, Digest: d})
	}
}

// confirmLayers notes the repositories that still store a requested layer. It also removes a layer
// that no repository has ever linked.
func (b *blockPurge) confirmLayers(ctx context.Context) error {
	for _, d := range b.request.Layers {
		p := b.in("")
		p.mode = purgingImage
		if err := p.removeContent(ctx, d); err != nil {
			return err
		}
		isStored, err := b.images.KnowsBlob(ctx, d)
		if err != nil {
			return err
		}
		if isStored {
			b.result.Remaining = append(b.result.Remaining, b.keeperOf(d))
		}
	}
	return nil
}

// keeperOf says why a layer is still stored.
func (b *blockPurge) keeperOf(layer digest.Digest) Remaining {
	for _, repository := range slices.Sorted(maps.Keys(b.repositories)) {
		for _, shared := range b.repositories[repository].result.Shared {
			if shared.Digest == layer && db.ValidateDigest(digest.Digest(shared.User)) == nil {
				return Remaining{Repository: repository, Digest: layer, Reason: "the manifest " + shared.User + " lists this layer"}
			}
		}
	}
	return Remaining{Digest: layer, Reason: `the layer is damaged, or was just uploaded again; see "status"`}
}

func (b *blockPurge) summarize() PurgedBlock {
	done := b.result
	done.Content = slices.Clone(b.request.Layers)
	for _, repository := range slices.Sorted(maps.Keys(b.repositories)) {
		p := b.repositories[repository]
		done.Content = append(slices.AppendSeq(done.Content, maps.Keys(p.purged)), p.layers...)
		done.Remaining = append(done.Remaining, p.result.Remaining...)
		done.Gone = append(done.Gone, p.result.Gone...)
		done.Evicted = append(done.Evicted, p.result.Evicted...)
		done.Bytes += p.result.Bytes
		done.UnfinishedPush = done.UnfinishedPush || p.result.UnfinishedPush
	}
	return done
}
