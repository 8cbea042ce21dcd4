package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Layer is a blob that a block refuses.
type Layer struct {
	Digest digest.Digest `json:"digest"`
	// Where the layer has the file of "block add --file". If it has many such files, a warning says
	// that some are left out.
	Paths []string `json:"paths,omitempty"`

	diffID digest.Digest // "" if unknown
}

// blockOfLayers returns an entry that is named after the first layer.
func blockOfLayers(layers, diffIDs []digest.Digest) denylist.Entry {
	e := denylist.Entry{Image: denylist.ImageName(layers[0])}
	for _, d := range layers {
		e.Parts = append(e.Parts, denylist.LayerPart(d))
	}
	for _, id := range distinct.Sorted(diffIDs) {
		e.Parts = append(e.Parts, denylist.DiffIDPart(id))
	}
	return e
}

// findLayer returns a layer that some repository stores, or nil if d is not such a blob.
func (o Operator) findLayer(ctx context.Context, p *Plan, d digest.Digest) (*Layer, error) {
	empty := imageadmin.Error{Kind: imageadmin.Invalid, Err: fmt.Errorf("%s is an empty layer, which unrelated images share; give the digest of a manifest", d)}
	if denylist.IsEmptyLayer(d) {
		return nil, empty
	}
	repositories, err := o.Images.Store.Records().SalvageList(ctx, db.BlobBackrefList(d))
	if err != nil {
		return nil, err
	}
	isLinked := false
	for e := range repositories.WithTombstones() {
		scanned, err := o.scanLayer(ctx, e.Name, d, nil, ignoreFile)
		switch {
		case errors.Is(err, images.ErrBlobUnknown):
			link, err := o.Images.Store.Records().Read(ctx, db.LinkKey(e.Name, d))
			if err != nil {
				return nil, err
			}
			isLinked = isLinked || link.Exists()
			continue
		case errors.As(err, new(rootfs.Refusal)), images.IsLost(err):
			p.Problems = append(p.Problems, fmt.Sprintf("recompressed copies of the layer are not refused, because it cannot be read: %v", err))
		case err != nil:
			return nil, err
		case isEmpty(scanned):
			return nil, empty
		}
		return &Layer{Digest: d, diffID: scanned.DiffID}, nil
	}
	if !isLinked {
		return nil, nil
	}
	p.Problems = append(p.Problems, "recompressed copies of the layer are not refused, because it is damaged or missing")
	return &Layer{Digest: d}, nil
}

// isEmpty reports whether unrelated images share a layer's content, so that it cannot be blocked.
func isEmpty(layer rootfs.Scanned) bool { return layer.IsEmpty || denylist.IsEmptyLayer(layer.DiffID) }

// planLayers completes the plan of a block of p.Layers. It keeps the layers of an earlier block
// with the same name, and adds the recompressed copies.
func (o Operator) planLayers(ctx context.Context, p *Plan, stored *denylist.List) error {
	p.BuiltOn = false // The descendants have the layers too.
	earlier := entryNamed(stored, denylist.ImageName(p.Digest))
	p.addLayers(earlier.Layers())
	diffIDs := earlier.DiffIDs()
	for _, layer := range p.Layers {
		if layer.diffID != "" {
			diffIDs = append(diffIDs, layer.diffID)
		}
	}
	coverage, err := o.Covered(ctx, blockOfLayers(p.layerDigests(), diffIDs))
	if err != nil {
		return err
	}
	p.addLayers(coverage.Layers)
	p.Problems = append(p.Problems, coverage.Problems...)
	entry := blockOfLayers(p.layerDigests(), diffIDs)
	entry.Image = denylist.ImageName(p.Digest)
	entry.Parts = append(entry.Parts, denylist.Incomplete)
	gaps, err := o.openGaps(ctx, p, earlier)
	if err != nil {
		return err
	}
	if len(gaps) > 0 {
		p.Problems = append(p.Problems, explainGaps(p.Digest, gaps))
	}
	for _, gap := range slices.Concat(gaps, p.gaps) {
		entry.Parts = append(entry.Parts, gap.Part())
	}
	if err := o.fitManifests(ctx, p, entry, coverage.Images); err != nil {
		return err
	}

	var repositories []string
	for _, image := range coverage.Images {
		o.addImage(p, image, false)
		repositories = append(repositories, image.Repository)
	}
	p.Repositories = len(distinct.Sorted(repositories))
	p.Concerns = append(p.Concerns, fmt.Sprintf("every image with one of these layers is refused, now and later (stored images: %d, repositories: %d)", len(coverage.Images), p.Repositories))
	p.noteEnvironments(coverage.Images)
	o.noteSharedIndexes(ctx, p, coverage.Images, stored.With(p.blocks...))
	o.noteDelays(ctx, p)
	p.unmarkComplete(stored)
	return nil
}

// fitManifests sets p.blocks to the entry of some layers. It adds the digests of the covered
// manifests for earlier versions, as far as they leave room for another block.
func (o Operator) fitManifests(ctx context.Context, p *Plan, entry denylist.Entry, covered []search.UsedImage) error {
	var manifests []digest.Digest
	for _, image := range covered {
		manifests = append(manifests, image.Digest)
	}
	manifests = distinct.Sorted(manifests)
	another := denylist.Entry{Image: denylist.ImageName("")}
	for n := len(manifests); ; n /= 2 {
		candidate := entry
		candidate.Parts = slices.Concat(entry.Parts, manifests[:n])
		fitting, err := o.Images.Store.FittingBlocks(ctx, []denylist.Entry{candidate, another})
		switch {
		case err != nil:
			return err
		case fitting == 2, fitting == 1 && n == 0:
			p.blocks = []denylist.Entry{candidate}
			return nil
		case n == 0:
			return imageadmin.Error{Kind: imageadmin.Refused, Err: images.ErrTooManyBlocks}
		}
	}
}

func (p *Plan) addLayers(digests []digest.Digest) {
	known := p.layerDigests()
	for _, d := range digests {
		if !slices.Contains(known, d) {
			p.Layers = append(p.Layers, Layer{Digest: d})
		}
	}
}

func (p *Plan) layerDigests() (digests []digest.Digest) {
	for _, layer := range p.Layers {
		digests = append(digests, layer.Digest)
	}
	return digests
}
