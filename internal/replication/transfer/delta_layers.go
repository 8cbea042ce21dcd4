package transfer

import (
	"context"
	"encoding/json"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// layer describes a layer of an image, so that it can be compared without reading its content.
type layer struct {
	images.Reference
	platform string
	step     buildStep
	place    place
	rank     int // of an earlier image among the similar ones; the lowest is preferred
}

// place is the position of a layer, which means nothing in an image with another number of layers.
type place struct{ index, of int }

// isGzip accepts both OCI's media types, which end in "+gzip", and Docker's, which end in ".gzip".
func (l layer) isGzip() bool { return strings.HasSuffix(l.MediaType, "gzip") }

func (l layer) distance(other layer) int64 { return max(l.Size-other.Size, other.Size-l.Size) }

// isNear reports whether the other layer's size is within 10% of this one's.
func (l layer) isNear(other layer) bool { return l.distance(other) <= l.Size/10 }

// buildStep identifies the instruction that has created a layer. It is "" if that is unknown.
type buildStep digest.Digest

// Builders record commits, versions, and hashes in the instruction, as in "COPY dir:9f86 in /app"
// or "RUN |1 VERSION=1.2 make". These change with each build.
var wordWithDigit = regexp.MustCompile(`\w*\d\w*`)

// buildSteps returns the step of each layer. If the history does not match the layers, all steps
// are unknown.
func buildSteps(history []v1.History, layers int) []buildStep {
	var steps []buildStep
	for _, h := range history {
		if !h.EmptyLayer {
			steps = append(steps, buildStep(digest.FromString(wordWithDigit.ReplaceAllString(h.CreatedBy, ""))))
		}
	}
	if len(steps) != layers {
		return make([]buildStep, layers)
	}
	return steps
}

// prepareSearches returns a search for each large layer of a new manifest. It ignores errors,
// because a layer without a search is downloaded whole.
func (im *image) prepareSearches(ctx context.Context, m *images.Manifest) map[digest.Digest]*baseSearch {
	if !im.UseDeltas {
		return nil
	}
	doc := parseSmall(m)
	if doc == nil || doc.Config == nil || !slices.ContainsFunc(doc.Layers, func(d v1.Descriptor) bool { return d.Size >= delta.MinSize }) {
		return nil
	}
	// The configuration names the platform and the steps, so it must arrive before the layers.
	if im.CopyBlobs(ctx, []images.Reference{referenceTo(*doc.Config)}) != nil {
		return nil
	}
	platform, layers := im.describe(ctx, doc, 0)
	earlier := im.earlierLayers(ctx, platform)
	searches := make(map[digest.Digest]*baseSearch)
	siblings := make(map[digest.Digest]bool)
	for _, l := range layers {
		siblings[l.Digest] = true
		if l.Size >= delta.MinSize {
			searches[l.Digest] = &baseSearch{layer: l, earlier: earlier, siblings: siblings}
		}
	}
	return searches
}

// maxSimilarManifests limits how many manifests are read to find the images for a platform.
const maxSimilarManifests = 64

// earlierLayers returns the layers of the images for a platform among im.similar and their
// children.
func (im *image) earlierLayers(ctx context.Context, platform v1.Platform) (earlier []layer) {
	queue := im.similar
	for rank := 0; rank < maxSimilarManifests && len(queue) > 0; rank++ {
		m, err := im.copier.ReadStored(ctx, im.to, queue[0])
		queue = queue[1:]
		if err != nil {
			continue
		}
		doc := parseSmall(m)
		if doc == nil {
			continue
		}
		if doc.Config != nil {
			theirs, layers := im.describe(ctx, doc, rank)
			if images.PlatformName(&theirs) == images.PlatformName(&platform) {
				earlier = append(earlier, layers...)
			}
		}
		var children []digest.Digest
		for _, child := range doc.Manifests {
			if child.Platform == nil || child.Platform.Architecture == platform.Architecture {
				children = append(children, child.Digest)
			}
		}
		queue = append(children, queue...)
	}
	return earlier
}

// describe returns the platform and the layers of an image whose configuration is stored.
func (r *Repository) describe(ctx context.Context, doc *db.Document, rank int) (platform v1.Platform, layers []layer) {
	config := r.readConfig(ctx, doc.Config.Digest)
	steps := buildSteps(config.History, len(doc.Layers))
	for i, d := range doc.Layers {
		layers = append(layers, layer{
			Reference: referenceTo(d), platform: images.PlatformName(&config.Platform),
			step: steps[i], place: place{i, len(doc.Layers)}, rank: rank,
		})
	}
	return config.Platform, layers
}

type imageConfig struct {
	v1.Platform
	History []v1.History `json:"history"`
}

// readConfig leaves out whatever is unreadable, because a worse base does no harm.
func (r *Repository) readConfig(ctx context.Context, d digest.Digest) (config imageConfig) {
	blob, err := r.copier.target.Blob(ctx, r.to, d)
	if err != nil {
		return config
	}
	content := blob.Reader(ctx, 0, -1)
	defer content.Close()
	_ = json.NewDecoder(io.LimitReader(content, store.LargeRead)).Decode(&config)
	return config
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

func referenceTo(d v1.Descriptor) images.Reference {
	return images.Reference{Digest: d.Digest, Size: d.Size, MediaType: d.MediaType}
}
