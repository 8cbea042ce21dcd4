package images

import (
	"context"
	"iter"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// ManifestSet holds the digests of a repository's manifests. It can include manifests that have
// just been deleted, or whose push has not finished.
type ManifestSet struct{ list *store.List }

// ManifestSet reads the set of a repository's manifests. An unknown repository has an empty set.
func (s *Store) ManifestSet(ctx context.Context, repository string) (ManifestSet, error) {
	list, err := s.records.List(ctx, db.ManifestsList(repository))
	return ManifestSet{list}, err
}

// Len returns the number of manifests.
func (m ManifestSet) Len() int { return m.list.Len() }

// Has reports whether the set contains d.
func (m ManifestSet) Has(d digest.Digest) bool { return m.list.Has(db.PackDigest(d)) }

// All iterates over the digests.
func (m ManifestSet) All() iter.Seq[digest.Digest] {
	return func(yield func(digest.Digest) bool) {
		for e := range m.list.All() {
			if d, err := db.UnpackDigest(e.Name); err == nil && !yield(d) {
				return
			}
		}
	}
}
