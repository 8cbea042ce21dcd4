package running

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Protected returns the current answers of Guard.Protects for a whole repository, as a function
// that does no I/O. It is for previews. A deletion must use a Guard, which notices new reports.
func Protected(ctx context.Context, s *images.Store, repository string) (func(digest.Digest) bool, error) {
	l, err := Read(ctx, s)
	if err != nil {
		return nil, err
	}
	protected, err := l.resolve(ctx, repository, func(entry) bool { return true })
	return func(d digest.Digest) bool { return l.Damaged() || protected[d] != nil }, err
}
