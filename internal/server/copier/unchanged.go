package copier

import (
	"context"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// changesNothing reports whether the destination has every tag, manifest, and blob of the plan.
// Damaged content reads as missing, so a copy heals it.
func (p *plan) changesNothing(ctx context.Context) (bool, error) {
	if slices.ContainsFunc(p.pushes, func(next push) bool { return next.movesTag }) {
		return false, nil
	}
	for _, next := range p.pushes {
		isStored, err := p.isStored(ctx, next)
		if err != nil {
			return false, err
		}
		if !isStored {
			return false, nil
		}
	}
	return true, nil
}

func (p *plan) isStored(ctx context.Context, next push) (bool, error) {
	_, err := p.store.Manifest(ctx, p.Destination.Repository, next.manifest.Digest)
	if errors.Is(err, images.ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	for _, blob := range next.blobs {
		isNeeded, err := p.needsMount(ctx, blob)
		if err != nil {
			return false, err
		}
		if isNeeded {
			return false, nil
		}
	}
	return true, nil
}

// needsMount reports whether the destination lacks a blob, other than a foreign layer that the
// source lacks too.
func (p *plan) needsMount(ctx context.Context, blob db.Reference) (bool, error) {
	_, err := p.store.Blob(ctx, p.Destination.Repository, blob.Digest)
	if !errors.Is(err, images.ErrBlobUnknown) {
		return false, err
	}
	if !blob.Optional {
		return true, nil
	}
	_, err = p.store.Blob(ctx, p.Source.Repository, blob.Digest)
	if errors.Is(err, images.ErrBlobUnknown) {
		return false, nil
	}
	return err == nil, err
}
