package images

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// ManifestEvenIfDeleted is like Manifest, but also returns a deleted manifest that is restorable.
// It serves reports about an image, never pulls.
func (s *Store) ManifestEvenIfDeleted(ctx context.Context, repository string, d digest.Digest) (*db.Manifest, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return nil, err
	}
	if !db.Restorable(rec) {
		return s.manifest(ctx, repository, d, rec)
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	m.Content, err = s.db.Content(ctx, rec)
	return m, err
}

// BlobEvenIfDeleted is like Blob, for a blob of a manifest that ManifestEvenIfDeleted has returned.
// Blob stops serving it halfway through the manifest's restore period.
func (s *Store) BlobEvenIfDeleted(ctx context.Context, repository string, d digest.Digest) (*Blob, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	link, blob, err := s.db.ReadBlob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	// Without a link, a cached manifest could name a blob that only another repository has.
	isLinked := db.Visible(link) || db.Revivable(link) || wasInRepository(db.Reference{}, link, 0)
	isIntact := db.Visible(blob) || db.Revivable(blob)
	if !isLinked || !isIntact {
		return nil, fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, repository)
	}
	return s.blob(d, blob), nil
}
