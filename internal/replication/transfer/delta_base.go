package transfer

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
)

// baseSearch holds what is needed to find the base for one layer of a new image.
type baseSearch struct {
	layer    layer
	earlier  []layer                // the layers of similar images
	siblings map[digest.Digest]bool // all layers of the new image
}

// allows reports whether a layer can be the base. A layer that the new image still contains was not
// rebuilt, so it has other content.
func (s *baseSearch) allows(base layer) bool {
	return !s.siblings[base.Digest] && base.isGzip() && delta.Suits(base.Size, s.layer.Size)
}

// mostSimilar prefers the same build step, and then the closest size. Sizes within 10% of that one
// count as equally close, and the image's rank decides among them. candidates must not be empty.
func (s *baseSearch) mostSimilar(candidates []layer) layer {
	sameStep := filter(candidates, func(c layer) bool { return c.step == s.layer.step })
	if len(sameStep) > 0 {
		candidates = sameStep
	}
	byDistance := func(a, b layer) int { return cmp.Compare(a.distance(s.layer), b.distance(s.layer)) }
	closest := slices.MinFunc(candidates, byDistance)
	// The place tells the layers of one image apart if they have similar sizes and no steps.
	hasMoved := func(c layer) int {
		if c.place == s.layer.place {
			return 0
		}
		return 1
	}
	return slices.MinFunc(filter(candidates, closest.isNear), func(a, b layer) int {
		return cmp.Or(a.rank-b.rank, hasMoved(a)-hasMoved(b), byDistance(a, b))
	})
}

// storedBase returns the most similar earlier layer that isLocal accepts, or nil.
func (s *baseSearch) storedBase(isLocal func(digest.Digest) bool) *layer {
	candidates := filter(s.earlier, s.allows)
	for len(candidates) > 0 {
		best := s.mostSimilar(candidates)
		if isLocal(best.Digest) {
			return &best
		}
		candidates = filter(candidates, func(c layer) bool { return c.Digest != best.Digest })
	}
	return nil
}

// awaitBase returns the base for a layer, or nil. It waits for a twin unless the earlier images
// have an equally good base. The caller must call end when the layer's download has ended.
func (r *Repository) awaitBase(ctx context.Context, s *baseSearch) (base *layer, end func(isStored bool)) {
	if s == nil || !s.layer.isGzip() {
		return nil, func(bool) {}
	}
	isLocal := func(d digest.Digest) bool {
		stored, err := r.copier.target.Blob(ctx, r.to, d)
		return err == nil && stored.IsLocal()
	}
	base = s.storedBase(isLocal)
	if base != nil && base.step == s.layer.step && s.layer.isNear(*base) {
		return base, r.copier.downloads.begin(r.to, s.layer)
	}
	twin, end := r.copier.downloads.beginAfterTwin(ctx, r.to, s)
	if twin != nil && isLocal(twin.Digest) {
		return twin, end
	}
	return base, end
}

func filter(layers []layer, keep func(layer) bool) []layer {
	return slices.DeleteFunc(slices.Clone(layers), func(l layer) bool { return !keep(l) })
}
