package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// BlockRequest names a repository, a tag, or a digest to block.
type BlockRequest struct {
	// Image has the repository's name in the storage. Its tag is ignored if it has a digest.
	Image  images.ImageRef
	Reason string // for clients that ask for the image
	By     string // the operator
	// Await waits until running registries know of the block. It is required, and is AwaitBlocks
	// except in tests.
	Await func(context.Context) error
}

// Blocked is the result of BlockImage.
type Blocked struct {
	Block    denylist.Entry
	Removed  bool   // the cached content was removed
	NeededBy string // a manifest that still refers to the blocked content, which therefore stays
}

// BlockImage blocks an image, so that no mirror fetches it again, and then removes the image from
// the cache. Blocking a tag also blocks the cached image that the tag points to.
func BlockImage(ctx context.Context, store *images.Store, request BlockRequest) (done Blocked, err error) {
	block, err := PlanBlock(ctx, store, request.Image)
	if err != nil {
		return done, err
	}
	block.Reason = request.Reason
	block.By = request.By
	image := images.ImageRef{Repository: block.Repository(), Tag: block.Tag(), Digest: block.Named()}
	if err := store.Block(ctx, block); err != nil {
		return done, err
	}
	done.Block = block
	// Wait until running registries know of the block. Otherwise, one of them could fetch the image
	// again after its removal.
	if err := request.Await(ctx); err != nil {
		return done, fmt.Errorf("%s is blocked, but was not removed: %w", block.Image, err)
	}
	d := image.Digest
	if image.Tag != "" {
		d = block.Digest
	}
	gate := store.Gate(permit.Actor{Way: permit.MirrorBlock, Name: images.ByBlock})
	switch {
	case d != "":
		_, err = gate.RemoveImage(ctx, images.RemoveImage{Repository: image.Repository, Digest: d})
		if errors.Is(err, images.ErrManifestUnknown) {
			err = store.DeleteBlob(ctx, image.Repository, d)
		}
	case image.Tag == "":
		_, err = gate.RemoveRepository(ctx, images.RemoveRepository{Repository: image.Repository})
	default:
		return done, nil // The tag is not cached, so there is nothing to remove.
	}
	var used *images.InUseError
	switch {
	case errors.As(err, &used) && !used.Pending:
		done.NeededBy = used.User
		return done, nil
	case errors.Is(err, images.ErrBlobUnknown), errors.Is(err, images.ErrNameUnknown):
		return done, nil
	case err != nil:
		return done, fmt.Errorf("%s is blocked, but cannot be removed: %w", block.Image, err)
	}
	done.Removed = true
	return done, nil
}

// PlanBlock returns the entry that BlockImage adds for an image, without an index's parts.
func PlanBlock(ctx context.Context, store *images.Store, image images.ImageRef) (block denylist.Entry, err error) {
	if image.Digest != "" {
		image.Tag = ""
	}
	block.Image = image.String()
	if image.Tag != "" {
		block.Digest, err = digestToBlock(ctx, store, image)
	}
	return block, err
}

// digestToBlock returns the digest that the block of a tag includes, or "" if none is known. An
// earlier block has removed the tag, so a repeated block takes the digest from that block, or from
// the tag's history.
func digestToBlock(ctx context.Context, registry *images.Store, image images.ImageRef) (digest.Digest, error) {
	t, err := registry.Tag(ctx, image.Repository, image.Tag)
	if !errors.Is(err, images.ErrTagUnknown) {
		return t.Digest, err
	}
	blocks, err := registry.Blocks(store.IgnoreGaps(ctx)) // Damage must not prevent a new block.
	for _, b := range blocks {
		if b.Image == image.String() {
			return b.Digest, nil
		}
	}
	if err != nil {
		return "", err
	}
	versions, err := registry.History(ctx, image.Repository, image.Tag)
	if len(versions) > 1 && versions[0].By == images.ByBlock {
		return versions[1].Digest, nil
	}
	if errors.Is(err, images.ErrTagUnknown) {
		return "", nil
	}
	return "", err
}
