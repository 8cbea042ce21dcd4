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
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// A builder whose image is refused has already uploaded its layers, and may have pushed its build
// cache. No stored configuration claims a diff_id for those blobs, so only their bytes can tell.
// Reading them may take long, and must not delay a block, so only a purge does it.

// findUnclaimed returns the further blobs that have the content of a blocked layer, among those
// that await their review by garbage collection.
func (o Operator) findUnclaimed(ctx context.Context, block denylist.Entry) (copies []digest.Digest, problems []string) {
	layers, diffIDs := block.Layers(), block.DiffIDs()
	if len(diffIDs) == 0 {
		return nil, nil
	}
	var gaps store.Gaps
	isSeen := make(map[db.Object]bool)
	err := gc.New(o.Images.Store, gc.Options{}).EachPendingReview(gaps.Tolerate(ctx), []db.ReviewKind{db.ReviewLink}, func(review db.Review) error {
		link := db.Object{Repository: review.Repository, Digest: review.Digest}
		if isSeen[link] || slices.Contains(layers, link.Digest) || slices.Contains(copies, link.Digest) {
			return nil
		}
		isSeen[link] = true
		switch diffID, err := o.diffIDIfUnclaimed(store.IgnoreGaps(ctx), link); {
		case err != nil:
			problems = append(problems, fmt.Sprintf("the blob %s may be a copy, but cannot be read: %v", link.Digest, err))
		case slices.Contains(diffIDs, diffID):
			copies = append(copies, link.Digest)
		}
		return ctx.Err()
	})
	if err != nil {
		problems = append(problems, "cannot search the recent blobs for copies: "+err.Error())
	}
	if len(gaps.Lists()) > 0 {
		problems = append(problems, `a list of recent blobs is damaged, so a copy may have been missed; run "repair", and repeat the command`)
	}
	return copies, problems
}

// diffIDIfUnclaimed reads a blob that only build caches use, if anything. It returns "" for other
// blobs, and for one that is gone or is no valid layer.
func (o Operator) diffIDIfUnclaimed(ctx context.Context, link db.Object) (digest.Digest, error) {
	backrefs, err := o.Images.Store.Records().SalvageList(ctx, db.BackrefList(link.Repository, link.Digest))
	if err != nil {
		return "", err
	}
	for user := range link.UsersIn(backrefs) {
		if user.Kind != db.ManifestUser {
			continue
		}
		switch m, err := o.Images.Store.ManifestEvenIfDeleted(ctx, link.Repository, digest.Digest(user.Name)); {
		case errors.Is(err, images.ErrManifestUnknown):
		case err != nil:
			return "", err
		case label.Of(m.Document()) != label.BuildCache:
			return "", nil
		}
	}
	scanned, err := o.scanLayer(ctx, link.Repository, link.Digest, nil, ignoreFile)
	if errors.Is(err, images.ErrBlobUnknown) || errors.As(err, new(rootfs.Refusal)) || images.IsLost(err) {
		return "", nil
	}
	return scanned.DiffID, err
}
