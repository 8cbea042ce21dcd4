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
