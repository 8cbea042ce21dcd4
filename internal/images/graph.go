package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Parent returns the newest manifest of a repository that refers to the blob or manifest d, or ""
// if there is none. d itself need not be stored.
func (s *Store) Parent(ctx context.Context, repository string, d digest.Digest) (digest.Digest, error) {
	u, err := s.db.ManifestUses(ctx, repository, d)
	parent := digest.Digest(u.Current)
	if db.ValidateDigest(parent) != nil { // no user, or an unknown one
		return "", err
	}
	return parent, err
}

// StoredReferences returns the references of the manifest d, whose record is rec. There are none if
// the current validation rules reject the manifest.
func (s *Store) StoredReferences(ctx context.Context, d digest.Digest, rec *format.Record) ([]db.Reference, error) {
	doc, err := s.db.Document(ctx, d, rec)
	if err != nil {
		return nil, err
	}
	return doc.References, nil
}

// EachManifest calls f for each existing manifest of a repository, with its record and references.
func (s *Store) EachManifest(ctx context.Context, repository string, f func(digest.Digest, *format.Record, []db.Reference) error) error {
	return s.db.EachManifest(ctx, repository, func(d digest.Digest, rec *format.Record, doc *db.Document) error {
		return f(d, rec, doc.References)
	})
}

// Link describes a blob in one repository.
type Link struct {
	Size    int64 // the blob's size in bytes
	Written format.Timestamp
}

// Link returns a blob's link to a repository. Unlike Blob, it does not find a blob or link that is
// marked for deletion.
func (s *Store) Link(ctx context.Context, repository string, d digest.Digest) (_ Link, found bool, err error) {
	link, blob, err := s.db.ReadBlob(ctx, repository, d)
	if err != nil {
		return Link{}, false, err
	}
	if !db.Visible(link) || !db.Visible(blob) {
		return Link{}, false, nil
	}
	return Link{Size: blob.Size(), Written: link.Mtime}, true, nil
}

// Detach returns a context for a change that must not stop halfway. It is not canceled with ctx,
// but ends after Options.Timeout.
func (s *Store) Detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return s.db.Detach(ctx)
}
