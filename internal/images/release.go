package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// ImmutableTagOf returns an immutable tag of a manifest or of an index that lists it, or "".
func (s *Store) ImmutableTagOf(ctx context.Context, repository string, d digest.Digest) (string, error) {
	backrefs, err := s.db.Users(ctx, db.Majority, db.Object{Repository: repository, Digest: d})
	if err != nil {
		return "", err
	}
	for _, name := range append(backrefs.Names(db.ManifestUser), d.String()) {
		tags, err := s.db.CurrentTags(ctx, repository, digest.Digest(name))
		if err != nil {
			return "", err
		}
		for _, tag := range tags {
			if s.Immutable(repository, tag) {
				return tag, nil
			}
		}
	}
	return "", nil
}
