package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// repair fetches the lost layers and manifests of the repository again, and then clears
// Owner.Repair. It runs only on an operator's request, because it looks up every layer.
func (c *comparison) repair(ctx context.Context, local []*db.Tag) error {
	manifests, err := c.store.ManifestSet(ctx, c.r.name)
	if err != nil {
		return err
	}
	// tagged maps each manifest that must be checked to whether a tag points to it.
	tagged := make(map[digest.Digest]bool)
	for d := range manifests.All() {
		tagged[d] = false
	}
	for _, t := range local {
		if t.Digest != "" {
			tagged[t.Digest] = true
		}
	}
	var steps []func() error
	for _, d := range slices.Sorted(maps.Keys(tagged)) { // sorted, so that each pass reports the same error
		steps = append(steps, func() error {
			if err := c.repairImage(ctx, d, tagged[d]); err != nil {
				return fmt.Errorf("%s: %w", d, err)
			}
			return nil
		})
	}
	if err := runAll(steps, maxConcurrentTags); err != nil {
		return err
	}
	owner, err := c.store.Owner(ctx, c.r.name)
	if err != nil {
		return err
	}
	if !owner.Since.Equal(c.owner.Since) {
		// If Since has changed, an operator has run "follow resume" again during this repair. Leave
		// owner.Repair set, so that the next pass repeats the repair.
		return nil
	}
	owner.Repair = false
	return c.store.SetOwner(ctx, c.r.name, owner)
}

// repairImage copies an image from the source again if its manifest, one of its blobs, or one of
// its child manifests is missing locally. tagged is true if a local tag points to the image.
func (c *comparison) repairImage(ctx context.Context, d digest.Digest, tagged bool) error {
	hasRecord := false
	err := c.copier.WithManifest(ctx, c.r.name, d, func(m *images.Manifest) error {
		hasRecord = true
		return c.lookUpReferences(ctx, m, true)
	})
	if !hasRecord && !tagged && errors.Is(err, images.ErrManifestUnknown) {
		// The repository lists this untagged manifest, but it has no record. Do not copy it,
		// because it may never have existed: a crashed push can leave such a list entry behind. If
		// an index needs the manifest, the repair of that index restores it.
		return nil
	}
	if !errors.Is(err, images.ErrManifestUnknown) && !errors.Is(err, images.ErrBlobUnknown) {
		return err
	}
	switch deleted, err := c.source.isDeleted(ctx, c.r.offered.Name, string(d)); {
	case err != nil:
		return err
	case deleted:
		// The source no longer has the image, so a retry in a later pass could not restore it
		// either. Log a warning instead of failing. fsck continues to report the damage.
		c.opt.Logger.Warn("cannot repair an image, because the source no longer has it", "name", c.r.name+"@"+string(d))
		return nil
	}
	return c.copy(ctx, d)
}

// lookUpReferences checks that the child manifests and blobs that m refers to exist in the local
// repository. If one is missing, it fails with images.ErrManifestUnknown or images.ErrBlobUnknown.
// If withBlobs is false, it checks only the child manifests.
func (c *comparison) lookUpReferences(ctx context.Context, m *images.Manifest, withBlobs bool) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	_, references, err := c.store.References(m.Content, m.MediaType)
	if err != nil {
		return err
	}
	for _, ref := range references {
		switch {
		case ref.Manifest:
			_, err = c.store.Manifest(ctx, c.r.name, ref.Digest)
		case withBlobs && !ref.Optional:
			_, err = c.store.Blob(ctx, c.r.name, ref.Digest)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
