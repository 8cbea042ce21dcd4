package images

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// ByBlock is the user name under which a block removes cached images.
const ByBlock = "(mirror block)"

// RestoreUnblocked restores what a lifted block has removed, because upstream may no longer have
// it. It does nothing if it is too late, or if another block covers the image.
func (s *Store) RestoreUnblocked(ctx context.Context, lifted Block) (isRestored bool, _ error) {
	name, d, _ := strings.Cut(lifted.Image, "@")
	repository, tag, _ := strings.Cut(name, ":")
	request := Undelete{Repository: repository, Digest: cmp.Or(digest.Digest(d), lifted.Digest), By: "(mirror unblock)"}
	if tag != "" && request.Digest == "" { // The tag was not cached.
		return false, nil
	}
	isRemoved, err := s.isRemovedBy(ctx, lifted, request)
	if err != nil {
		return false, err
	}
	if !isRemoved {
		return false, nil
	}
	done, err := s.Undelete(ctx, request)
	if errors.Is(err, ErrTooLate) || errors.Is(err, ErrNotDeleted) || errors.Is(err, ErrDenied) {
		err = nil
	}
	return len(done.Manifests) > 0, err
}

// isRemovedBy reports whether a block has removed the repository or the manifest of a request.
func (s *Store) isRemovedBy(ctx context.Context, b Block, request Undelete) (bool, error) {
	if request.Digest == "" {
		removal, err := s.db.ReadRemoval(ctx, request.Repository)
		return removal != nil && removal.By == ByBlock, err
	}
	rec, err := s.records.Read(ctx, db.ManifestKey(request.Repository, request.Digest))
	if err != nil {
		return false, err
	}
	if !db.Restorable(rec) {
		return false, nil
	}
	actor, isKnown, err := s.DeletedBy(ctx, request.Repository, request.Digest, rec)
	if isKnown {
		return actor == ByBlock, nil
	}
	return !rec.Mtime.Time().Before(b.Since), err // Only tags record who has deleted an image.
}
