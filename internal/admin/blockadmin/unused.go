package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// findUnusedCopies returns the further blobs that have one of the diff_ids, and that no image of
// their repository uses. A refused push leaves such a blob, and no configuration leads to it.
func (o Operator) findUnusedCopies(ctx context.Context, c *Coverage, diffIDs []digest.Digest) (copies []digest.Digest) {
	if len(diffIDs) == 0 {
		return nil
	}
	isSeen := make(map[db.Object]bool)
	// Every link without an image awaits its review by garbage collection.
	err := gc.New(o.Images.Store, gc.Options{}).EachPendingReview(ctx, []db.ReviewKind{db.ReviewLink}, func(review db.Review) error {
		link := db.Object{Repository: review.Repository, Digest: review.Digest}
		if isSeen[link] || slices.Contains(c.Layers, link.Digest) || slices.Contains(copies, link.Digest) {
			return nil
		}
		isSeen[link] = true
		switch diffID, err := o.diffIDIfUnused(ctx, link); {
		case err != nil:
			c.Problems = append(c.Problems, fmt.Sprintf("the blob %s may be a copy, but cannot be read: %v", link.Digest, err))
		case slices.Contains(diffIDs, diffID):
			copies = append(copies, link.Digest)
		}
		return ctx.Err()
	})
	if err != nil {
		c.Problems = append(c.Problems, "cannot search the blobs of unfinished pushes: "+err.Error())
	}
	return copies
}

// diffIDIfUnused returns "" for a blob that an image uses, that is gone, or that is no valid layer.
func (o Operator) diffIDIfUnused(ctx context.Context, link db.Object) (digest.Digest, error) {
	users, err := o.Images.Store.DB().Users(ctx, db.Majority, link)
	if err != nil {
		return "", err
	}
	for user, err := range users.Read(ctx, nil) {
		if err != nil || user.Keeps() || user.IsDeleted() {
			return "", err
		}
	}
	scanned, err := o.scanLayer(ctx, link.Repository, link.Digest, nil, ignoreFile)
	if errors.Is(err, images.ErrBlobUnknown) || errors.As(err, new(rootfs.Refusal)) || images.IsLost(err) {
		return "", nil
	}
	return scanned.DiffID, err
}
