package transfer

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// errNeedsSlot ends an attempt that has met a manifest above store.LargeRead.
var errNeedsSlot = errors.New("a large manifest needs a slot")

// withSlotIfNeeded calls try, and after errNeedsSlot calls it again with one of the slots. A
// waiting caller therefore holds no manifest, lock, or connection.
//
// The slots of store.AsWorker do not suit a copy, because pages would wait for its downloads.
func withSlotIfNeeded(ctx context.Context, slots *semaphore.Weighted, try func(hasSlot bool) error) error {
	if err := try(false); !errors.Is(err, errNeedsSlot) {
		return err
	}
	if slots.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer slots.Release(1)
	return try(true)
}

// WithManifest calls use with a manifest of the target, or fails with images.ErrManifestUnknown.
// Only a few calls hold a large manifest at once, so use must not wait for the source.
func (c *Copier) WithManifest(ctx context.Context, repository string, d digest.Digest, use func(*images.Manifest) error) error {
	return withSlotIfNeeded(ctx, c.largeUses, func(hasSlot bool) error {
		m, err := c.ReadStored(ctx, repository, d)
		if err != nil {
			return err
		}
		if isLarge(m) && !hasSlot {
			return errNeedsSlot
		}
		return use(m)
	})
}

// ReadStored reads a manifest of the target as a worker. To keep it, use WithManifest.
func (c *Copier) ReadStored(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	return c.target.Manifest(ctx, repository, d)
}

func isLarge(m *images.Manifest) bool { return m != nil && len(m.Content) > store.LargeRead }
