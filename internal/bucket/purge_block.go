package bucket

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// selectBlocked is selectBlobs for the purge of a block.
func (b *Backup) selectBlocked(ctx context.Context, h *layout.History, request Purge) (selection, error) {
	graph, err := b.readGraph(ctx, h, "")
	if err != nil {
		return selection{}, err
	}
	stored, err := b.store.StoredDenylist(store.IgnoreGaps(ctx))
	if err != nil {
		return selection{}, err
	}
	g := newBlockGraph(graph)
	blobs := slices.Clone(request.Content)
	isCovered := make(map[digest.Digest]bool)
	for _, block := range request.Blocks {
		for d := range g.covered(block, request.Content) {
			isCovered[d] = true
			blobs = append(blobs, g.parts[d].Blobs...)
		}
	}
	// Two blocked images would otherwise keep each other's layers in the bucket.
	for _, block := range stored.Entries() {
		if block.IsRegistryWide() {
			for d := range g.covered(block, nil) {
				isCovered[d] = true
			}
		}
	}
	s := selection{blobs: union(blobs, request.Gone), isNeeded: make(map[digest.Digest]bool)}
	for _, blob := range s.blobs {
		others := slices.DeleteFunc(slices.Clone(g.users[blob]), func(d digest.Digest) bool { return isCovered[d] })
		if s.isNeeded[blob], err = b.hasUnpurged(ctx, graph, others); err != nil {
			return selection{}, err
		}
	}
	return s, nil
}

// hasUnpurged reports whether one of some manifests has not been purged from all its repositories.
func (b *Backup) hasUnpurged(ctx context.Context, g imageGraph, manifests []digest.Digest) (bool, error) {
	for _, d := range manifests {
		for _, repository := range g.repositories[d] {
			if err := b.store.CheckNotPurged(ctx, repository, d); !errors.Is(err, images.ErrPurged) {
				return true, err
			}
		}
	}
	return false, nil
}

// blockGraph adds the back-references to an imageGraph.
type blockGraph struct {
	imageGraph
	users   map[digest.Digest][]digest.Digest // the manifests that list each blob
	indexes map[digest.Digest][]digest.Digest // the indexes that list each platform
}

func newBlockGraph(graph imageGraph) blockGraph {
	g := blockGraph{graph, make(map[digest.Digest][]digest.Digest), make(map[digest.Digest][]digest.Digest)}
	for d, parts := range g.parts {
		for _, blob := range parts.Blobs {
			g.users[blob] = append(g.users[blob], d)
		}
		for _, platform := range g.platforms[d] {
			g.indexes[platform] = append(g.indexes[platform], d)
		}
	}
	return g
}

// covered returns the manifests that the purge of a block would remove if the registry still had
// them, along with those that it has purged. A block of layers spares an index's other platforms.
func (g blockGraph) covered(block denylist.Entry, purged []digest.Digest) map[digest.Digest]bool {
	named := slices.Concat(block.Digests(), block.Layers())
	roots := slices.Concat(named, purged)
	for _, d := range named { // It may be a layer or a configuration.
		roots = append(roots, g.users[d]...)
	}
	isOfLayers := block.IsOfLayers()
	found := make(map[digest.Digest]bool)
	isSpared := func(platform digest.Digest) bool { return !found[platform] }
	walk(roots, func(d digest.Digest) []digest.Digest {
		found[d] = true
		next := slices.Concat(g.attached[d], g.attestations[d])
		if !isOfLayers {
			next = append(next, g.parts[d].Children...)
		}
		for _, index := range g.indexes[d] {
			if isOfLayers || !slices.ContainsFunc(g.platforms[index], isSpared) {
				next = append(next, index)
			}
		}
		return next
	})
	return found
}
