package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CheckBlocks refuses to store a blocked image, its copy, or a build on it. PutManifest calls it
// too, so other callers only save the transfer of the layers.
func (g *Gate) CheckBlocks(ctx context.Context, repository string, m *Manifest) error {
	l, err := g.denylist(ctx)
	if err != nil {
		return err
	}
	e, err := g.blockOf(ctx, l, repository, m)
	if err != nil {
		return err
	}
	return denylist.Check(e)
}

// denylist returns the blocks that the actor obeys.
func (g *Gate) denylist(ctx context.Context) (*denylist.List, error) {
	s := g.store
	switch {
	case !g.actor.Obeys(permit.Blocks):
		return nil, nil
	case g.actor.Way == permit.Undelete:
		// The restore period keeps running, so damage must not stop an undelete.
		return s.StoredDenylist(ctx)
	case !s.denylist.isOn.Load() && s.denylist.current.Load() == nil: // the first change of a command
		if err := s.ReadDenylist(ctx); err != nil && !kv.IsDamage(err) {
			return nil, err
		}
	}
	return s.Denylist(ctx), nil
}

// blockOf returns the entry of l that covers a manifest, or nil. A copy or a descendant is
// recognized only once the repository has its configuration.
func (g *Gate) blockOf(ctx context.Context, l *denylist.List, repository string, m *Manifest) (*denylist.Entry, error) {
	place := denylist.Place{Repository: repository}
	switch g.actor.Way {
	case permit.Undelete:
		place = l.PlaceOf(repository, m)
	case permit.Follower: // It keeps the tags of the images that only its source blocks.
		place.OnlyRegistryWide = true
	}
	return g.store.Judge(l).OfManifest(ctx, place, m)
}

// CheckPurgedManifest fails with ErrPurged if the actor must not bring a manifest back. Code that
// copies images calls it before it transfers them.
func (g *Gate) CheckPurgedManifest(ctx context.Context, repository string, d digest.Digest) error {
	if !g.actor.Obeys(permit.Purges) {
		return nil
	}
	return g.store.CheckNotPurged(ctx, repository, d)
}

// CheckPurgedBlob is like CheckPurgedManifest for a blob.
func (g *Gate) CheckPurgedBlob(ctx context.Context, repository string, d digest.Digest) error {
	if permit.Of(permit.Purges, g.actor.Way).Effect == permit.EnforceManifest {
		return nil
	}
	return g.CheckPurgedManifest(ctx, repository, d)
}
