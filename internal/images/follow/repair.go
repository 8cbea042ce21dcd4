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
)

// repair fetches the lost layers and manifests of the repository again, and then clears
// Owner.Repair. It runs only on an operator's request, because it looks up every layer.
func (c *comparison) repair(ctx context.Context, local []*db.Tag) error {
	manifests, err := manifestsOf(ctx, c.store, c.r.name)
	if err != nil {
		return err
	}
	// The keys are all manifests to check. A value is true if a tag points to the manifest.
	tagged := make(map[digest.Digest]bool)
	for e := range manifests.All() {
		if d, err := db.UnpackDigest(e.Name); err == nil {
			tagged[d] = false
		}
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
	if err := runAll(steps); err != nil {
		return err
	}
	owner, err := c.store.Owner(ctx, c.r.name)
	if err != nil || !owner.Since.Equal(c.owner.Since) { // Resume has run again, so leave Repair set for the next pass.
		return err
	}
	owner.Repair = false
	return c.store.SetOwner(ctx, c.r.name, owner)
}

// repairImage copies a manifest again if it, or something that it needs, is lost.
func (c *comparison) repairImage(ctx context.Context, d digest.Digest, tagged bool) error {
	m, err := c.store.Manifest(ctx, c.r.name, d)
	if err == nil {
		err = c.lookUpReferences(ctx, m, true)
	} else if !tagged && errors.Is(err, images.ErrManifestUnknown) {
		// A crash can leave an entry in the list of manifests without the manifest itself, so this
		// is not necessarily a loss. If an index needs the manifest, the repair of that index
		// restores it.
		return nil
	}
	if !errors.Is(err, images.ErrManifestUnknown) && !errors.Is(err, images.ErrBlobUnknown) {
		return err
	}
	switch deleted, err := c.source.isDeleted(ctx, c.r.offered.Name, string(d)); {
	case err != nil:
		return err
	case deleted: // Do not fail, because no later pass could restore the image. fsck continues to report it.
		c.opt.Logger.Warn("cannot repair an image, because the source no longer has it", "name", c.r.name+"@"+string(d))
		return nil
	}
	return c.copy(ctx, d)
}

// lookUpReferences fails with images.ErrBlobUnknown or images.ErrManifestUnknown if the repository
// lacks something that a manifest needs. If withBlobs is false, it looks up only the children of an
// index.
func (c *comparison) lookUpReferences(ctx context.Context, m *images.Manifest, withBlobs bool) error {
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
