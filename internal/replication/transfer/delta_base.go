package transfer

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// maxSimilarManifests limits how many manifests are read to find an image for the same platform.
const maxSimilarManifests = 64

// bases maps the digest of a layer to the base for its delta.
type bases map[digest.Digest]images.Reference

// findBases chooses the bases for the layers of a new manifest. It ignores errors, because a layer
// without a base is downloaded whole.
func (im *image) findBases(ctx context.Context, m *images.Manifest) bases {
	if im.copier.opt.Deltas.Open == nil || len(im.similar) == 0 {
		return nil
	}
	doc := parseSmall(m)
	isLargeGzip := func(layer v1.Descriptor) bool { return isGzip(layer) && layer.Size >= delta.MinSize }
	if doc == nil || doc.Config == nil || !slices.ContainsFunc(doc.Layers, isLargeGzip) {
		return nil
	}
	// The configuration names the platform, so it must arrive before the layers.
	if im.CopyBlobs(ctx, []images.Reference{referenceTo(*doc.Config)}) != nil {
		return nil
	}
	earlier := im.findSimilar(ctx, im.platform(ctx, doc.Config.Digest))
	if earlier == nil {
		return nil
	}
	return chooseBases(earlier.Layers, doc.Layers)
}

// findSimilar returns the first image for a platform among im.similar and their children, or nil.
func (im *image) findSimilar(ctx context.Context, platform string) *db.Document {
	queue := im.similar
	for read := 0; read < maxSimilarManifests && len(queue) > 0; read++ {
		m, err := im.copier.ReadStored(ctx, im.to, queue[0])
		queue = queue[1:]
		if err != nil {
			continue
		}
		doc := parseSmall(m)
		if doc == nil {
			continue
		}
		if doc.Config != nil && im.platform(ctx, doc.Config.Digest) == platform {
			return doc
		}
		var children []digest.Digest
		for _, child := range doc.Manifests {
			children = append(children, child.Digest)
		}
		queue = append(children, queue...)
	}
	return nil
}

// parseSmall returns nil for an invalid manifest, and for one that needs a slot for its memory.
func parseSmall(m *images.Manifest) *db.Document {
	if isLarge(m) {
		return nil
	}
	doc, err := db.ParseDocument(m.Content, m.MediaType)
	if err != nil {
		return nil
	}
	return doc
}

// platform returns the platform that a stored configuration names, or "" if it is unreadable.
func (r *Repository) platform(ctx context.Context, config digest.Digest) string {
	blob, err := r.copier.target.Blob(ctx, r.to, config)
	if err != nil {
		return ""
	}
	content := blob.Reader(ctx, 0, -1)
	defer content.Close()
	var platform v1.Platform
	if json.NewDecoder(io.LimitReader(content, store.LargeRead)).Decode(&platform) != nil {
		return ""
	}
	return images.PlatformName(&platform)
}

// chooseBases pairs each layer of a new image with one of the earlier image's layers that the new
// image has dropped. It prefers the same position, and then the closest size.
func chooseBases(earlier, layers []v1.Descriptor) bases {
	isKept := make(map[digest.Digest]bool)
	for _, layer := range layers {
		isKept[layer.Digest] = true
	}
	chosen := make(bases)
	for position, layer := range layers {
		distance := func(size int64) int64 { return max(size-layer.Size, layer.Size-size) }
		for i, base := range earlier {
			if isKept[base.Digest] || !isGzip(base) || !isGzip(layer) || !delta.Suits(base.Size, layer.Size) {
				continue
			}
			best, hasBest := chosen[layer.Digest]
			if i == position || !hasBest || distance(base.Size) < distance(best.Size) {
				chosen[layer.Digest] = referenceTo(base)
			}
			if i == position {
				break
			}
		}
	}
	return chosen
}

// isGzip accepts both OCI's media types, which end in "+gzip", and Docker's, which end in ".gzip".
func isGzip(layer v1.Descriptor) bool { return strings.HasSuffix(layer.MediaType, "gzip") }

func referenceTo(d v1.Descriptor) images.Reference {
	return images.Reference{Digest: d.Digest, Size: d.Size, MediaType: d.MediaType}
}
