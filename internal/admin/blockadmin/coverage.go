package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Coverage says what some blocks cover now, in every repository.
type Coverage struct {
	// Images holds the live and restorable manifests that are covered themselves. It omits an index
	// that is refused only because of its platforms.
	Images []search.UsedImage
	// Layers holds the blocked layers, and then the other blobs that have the content of one.
	Layers   []digest.Digest
	Problems []string // why something may be missing
}

// Covered judges every stored manifest. For a block of layers, it also reads the blobs for which a
// configuration claims a blocked diff_id, because that claim proves nothing.
func (o Operator) Covered(ctx context.Context, entries ...denylist.Entry) (*Coverage, error) {
	ctx = store.IgnoreGaps(ctx) // The search reports its gaps.
	c := new(Coverage)
	runs, err := running.Read(ctx, o.Images.Store)
	if err != nil {
		c.Problems = append(c.Problems, "cannot check whether the images run: "+err.Error())
	}
	var diffIDs []digest.Digest
	for _, e := range entries {
		c.Layers = append(c.Layers, e.Layers()...)
		diffIDs = append(diffIDs, e.DiffIDs()...)
	}
	uses, err := o.findCovered(ctx, denylist.New(entries...), runs)
	if err != nil {
		return nil, err
	}
	if copies := o.findRecompressed(ctx, c, uses.Copies, diffIDs); len(copies) > 0 {
		// A build cache may list such a blob without claiming its diff_id.
		uses, err = o.findCovered(ctx, denylist.New(entries...).With(blockOfLayers(copies, nil)), runs)
		if err != nil {
			return nil, err
		}
		c.Layers = append(c.Layers, copies...)
	}
	c.Images = uses.Copies
	c.Problems = append(c.Problems, o.gapsOf(uses)...)
	return c, ctx.Err()
}

func (o Operator) findCovered(ctx context.Context, l *denylist.List, runs *running.List) (*search.Uses, error) {
	judge := o.Images.Store.Judge(l)
	return o.Search.Select(ctx, func(string) bool { return true }, runs, func(repository string, d digest.Digest) (bool, error) {
		entries, err := judge.Covering(ctx, denylist.Place{Repository: repository}, d)
		return len(entries) > 0, err
	})
}

// findRecompressed returns the further blobs of some images that have one of the diff_ids.
func (o Operator) findRecompressed(ctx context.Context, c *Coverage, covered []search.UsedImage, diffIDs []digest.Digest) (copies []digest.Digest) {
	if len(diffIDs) == 0 {
		return nil
	}
	isRead := make(map[digest.Digest]bool)
	for _, image := range covered {
		claimed, err := o.claimedLayers(ctx, image, diffIDs)
		if err != nil {
			c.Problems = append(c.Problems, fmt.Sprintf("the image %s cannot be read, so a copy of a layer may stay readable", image.Digest))
		}
		for _, d := range claimed {
			if isRead[d] || slices.Contains(c.Layers, d) {
				continue
			}
			scanned, err := o.scanLayer(ctx, image.Repository, d, nil, ignoreFile)
			if errors.Is(err, images.ErrBlobUnknown) { // Another repository may have it.
				continue
			}
			isRead[d] = true
			if err != nil {
				c.Problems = append(c.Problems, fmt.Sprintf("the layer %s may be a copy, but cannot be read: %v", d, err))
			} else if slices.Contains(diffIDs, scanned.DiffID) {
				copies = append(copies, d)
			}
		}
	}
	return copies
}

// claimedLayers returns the layers of an image for which its configuration has one of the diff_ids.
func (o Operator) claimedLayers(ctx context.Context, image search.UsedImage, diffIDs []digest.Digest) (layers []digest.Digest, _ error) {
	m, err := o.Images.Store.ManifestEvenIfDeleted(ctx, image.Repository, image.Digest)
	if err != nil {
		return nil, err
	}
	doc := m.Document()
	if doc.Config == nil {
		return nil, nil
	}
	var build *denylist.Build
	config, err := o.Images.Store.BlobEvenIfDeleted(ctx, image.Repository, doc.Config.Digest)
	if err == nil {
		build, err = images.ReadBuild(ctx, config)
	}
	if errors.Is(err, images.ErrBlobUnknown) || errors.Is(err, images.ErrConfigTooLarge) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for i, layer := range doc.Layers[:min(len(doc.Layers), len(build.DiffIDs))] {
		if slices.Contains(diffIDs, build.DiffIDs[i]) {
			layers = append(layers, layer.Digest)
		}
	}
	return layers, nil
}

func ignoreFile(rootfs.ScannedFile) error { return nil }

// scanLayer reads a layer of a live or restorable image. progress may be nil.
func (o Operator) scanLayer(ctx context.Context, repository string, d digest.Digest, progress *Progress, visit func(rootfs.ScannedFile) error) (rootfs.Scanned, error) {
	blob, err := o.Images.Store.BlobEvenIfDeleted(ctx, repository, d)
	if err != nil {
		return rootfs.Scanned{}, err
	}
	r := blob.Reader(ctx, 0, -1)
	scanned, err := rootfs.Scan(ctx, progress.counting(r), blob.Size, rootfs.DefaultLimits(), visit)
	return scanned, errors.Join(err, r.Close())
}
