package mirror

import (
	"context"
	"errors"
	"log/slog"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// part returns a blob's repository, digest, and size as a mirrorcache.Part, which is how package
// mirrorcache accounts for the space that the blob uses.
func (s cache) part(repository string, d digest.Digest, size int64) mirrorcache.Part {
	return mirrorcache.Part{Repository: s.name(repository), Digest: d, Size: size}
}

// putManifest stores a manifest if there is space for it.
func (s cache) putManifest(ctx context.Context, repository string, put images.PutManifest) (*images.Manifest, error) {
	put.Origin = s.origin
	part := s.part(repository, put.Digest, int64(len(put.Content)))
	part.Manifest = true
	if err := s.space.Reserve(ctx, part); err != nil {
		return nil, err
	}
	m, err := s.store.PutManifest(ctx, part.Repository, put)
	if err != nil {
		s.space.Release(ctx, part)
	}
	return m, err
}

// withReservation reserves cache space for a blob, and then calls fetch, which must download and
// store the blob. If there is no space, it returns an error, so that the blob is proxied instead. A
// blob of unknown size cannot be proxied, and is therefore fetched even without space.
func (s cache) withReservation(ctx context.Context, repository string, d digest.Digest, size int64, fetch func() (*images.Blob, error)) (*images.Blob, error) {
	part := s.part(repository, d, size)
	if err := s.space.Reserve(ctx, part); err != nil && size > 0 {
		return nil, err
	}
	b, err := fetch()
	if err != nil {
		s.space.Release(ctx, part)
		return nil, err
	}
	part.Size = b.Size
	s.space.Keep(ctx, part)
	return b, nil
}

// levelOf returns the log level for a failure to store content. A full cache is normal, and is
// logged only for debugging.
func levelOf(err error) slog.Level {
	if errors.Is(err, mirrorcache.ErrNoSpace) {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}
