package images

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// StoredDenylist reads the denylist as it is now, for an operator's command. It leaves out the
// entries that damage has destroyed.
func (s *Store) StoredDenylist(ctx context.Context) (*denylist.List, error) {
	ctx = store.IgnoreGaps(ctx)
	own, err := s.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	followed, err := s.FollowedBlocks(ctx)
	return s.denylist.withheld.Load().With(slices.Concat(own, followedEntries(followed))...), err
}

// Covering returns the entry of l that refuses a manifest, or nil. It judges the content of a live
// or restorable manifest, and otherwise only the digest. After an error, the result is for the
// digest too.
func (s *Store) Covering(ctx context.Context, l *denylist.List, p denylist.Place, d digest.Digest) (*denylist.Entry, error) {
	if e := l.OfName(p, d); e != nil || l.IsEmpty() || CheckDigest(d) != nil {
		return e, nil
	}
	m, err := s.ManifestEvenIfDeleted(ctx, p.Repository, d)
	if errors.Is(err, ErrManifestUnknown) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return l.OfManifest(p, m), nil
}
