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

// checkDenylist refuses a client's push of a blocked image, of its copy, or of a build on it. It
// reads the image's configuration only while an entry has a fingerprint.
func (p *put) checkDenylist(ctx context.Context) error {
	l := p.store.Denylist(ctx)
	if e := l.OfManifest(denylist.Place{Repository: p.repository}, &Manifest{Digest: p.Digest, MediaType: p.MediaType, Content: p.Content}); e != nil {
		return e.Refusal()
	}
	if !l.HasFingerprints() || p.doc.Config == nil {
		return nil
	}
	config, err := p.store.Blob(ctx, p.repository, p.doc.Config.Digest)
	if errors.Is(err, ErrBlobUnknown) {
		return nil // The push reports everything that is missing.
	}
	if err != nil {
		return err
	}
	build, err := ReadBuild(ctx, config)
	if errors.Is(err, ErrConfigTooLarge) {
		return nil
	}
	if err != nil {
		return err
	}
	return denylist.Check(l.OfBuild(build))
}
