package search

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// Copies is like Uses, but finds only the copies. It is much cheaper for a base, because it reads
// no manifest of the images that are built on it.
func (x *Index) Copies(ctx context.Context, d digest.Digest, visible func(repository string) bool, runs *running.List) (*Uses, error) {
	return x.findUses(ctx, d, visible, runs, func(d digest.Digest, all []*inventory) *subject {
		s := subjectOf(d, all)
		s.bases = nil // Only these lead to other images.
		return s
	})
}

// Select returns the live and restorable manifests for which isSelected returns true, as
// Uses.Copies. A repository in which isSelected fails is Unsearched.
func (x *Index) Select(
	ctx context.Context, visible func(repository string) bool, runs *running.List, isSelected func(repository string, d digest.Digest) (bool, error),
) (*Uses, error) {
	return x.findUses(ctx, "", visible, runs, func(_ digest.Digest, all []*inventory) *subject {
		s := &subject{digests: make(map[digest.Digest]bool)}
		for _, in := range all {
			for _, m := range in.manifests {
				selected, err := isSelected(in.name, m.digest)
				in.isIncomplete = in.isIncomplete || err != nil
				if selected {
					s.digests[m.digest] = true
				}
			}
		}
		return s
	})
}
