package search

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"iter"
	"slices"
	"unique"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// chain holds a hash of each prefix of a list, so that one comparison tests a whole prefix.
type chain []uint64

var chainSeed = maphash.MakeSeed()

func (c chain) with(item string) chain {
	type link struct {
		previous uint64
		item     string
	}
	return append(c, maphash.Comparable(chainSeed, link{c.last(), item}))
}

// last returns the hash of the whole list.
func (c chain) last() uint64 {
	if len(c) == 0 {
		return 0
	}
	return c[len(c)-1]
}

func (c chain) hasPrefix(prefix chain) bool {
	return len(c) >= len(prefix) && c[:len(prefix)].last() == prefix.last()
}

// lineage holds what an image's configuration says about how it was built.
type lineage struct {
	// layers is made from the diff_ids, which survive recompression, unlike the layers' digests.
	layers chain
	// steps is made from the commands in the history. Builders rewrite the steps' times.
	steps chain
	// top is layers.last(), or 0 if all layers are empty, which unrelated images have in common.
	top      uint64
	platform unique.Handle[string] // see images.PlatformKey
	// isTooLarge means that the other fields are unknown.
	isTooLarge bool
}

// emptyLayers are the diff_ids of an archive without entries: no bytes, the end marker, and the end
// marker with GNU tar's padding.
var emptyLayers = []digest.Digest{
	"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
	"sha256:5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef",
	"sha256:84ff92691f909a05b224e1c56abb4864f01b4f8e3c854e4bb4c7baf1d3f6d652",
}

func lineageOf(config *v1.Image) lineage {
	diffIDs := config.RootFS.DiffIDs
	if len(diffIDs) > maxLayers {
		return lineage{isTooLarge: true}
	}
	l := lineage{layers: make(chain, 0, len(diffIDs)), steps: make(chain, 0, min(len(config.History), maxSteps))}
	for _, id := range diffIDs {
		l.layers = l.layers.with(string(id))
	}
	for _, step := range config.History[:cap(l.steps)] {
		l.steps = l.steps.with(step.CreatedBy)
	}
	if slices.ContainsFunc(diffIDs, func(id digest.Digest) bool { return !slices.Contains(emptyLayers, id) }) {
		l.top = l.layers.last()
	}
	l.platform = unique.Make(fmt.Sprintf("%.100s", images.PlatformKey(&config.Platform)))
	return l
}

// extends reports whether base's layers and steps are both prefixes of l's, and l has more of
// either. If one of the images has no history, only further layers count.
func (l *lineage) extends(base *lineage) bool {
	if base.top == 0 || !l.layers.hasPrefix(base.layers) {
		return false
	}
	hasMoreLayers := len(l.layers) > len(base.layers)
	if len(l.steps) == 0 || len(base.steps) == 0 {
		return hasMoreLayers
	}
	return l.steps.hasPrefix(base.steps) && (hasMoreLayers || len(l.steps) > len(base.steps))
}

// isBuiltOn is like extends, but lets the platform choose among bases with equal layers: a base for
// another platform does not count if l also extends one of the others that has l's own platform.
func (l *lineage) isBuiltOn(base *lineage, others iter.Seq[*lineage]) bool {
	if !l.extends(base) {
		return false
	}
	if base.platform == l.platform {
		return true
	}
	for other := range others {
		if other.top == base.top && other.platform == l.platform && l.extends(other) {
			return false
		}
	}
	return true
}

// equals reports whether two images have the same layers and, if both have a history, steps.
func (l *lineage) equals(other *lineage) bool {
	hasSameSteps := len(l.steps) == 0 || len(other.steps) == 0 || l.steps.last() == other.steps.last()
	return l.top == other.top && hasSameSteps
}

// readLineage returns the zero lineage for a configuration that is invalid.
func readLineage(ctx context.Context, blob *images.Blob) (lineage, error) {
	if blob.Size > maxConfigBytes {
		return lineage{isTooLarge: true}, nil
	}
	r := blob.Reader(ctx, 0, -1)
	text, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return lineage{}, err
	}
	// Unlike v1.Image, this type tolerates malformed times and settings.
	var config struct {
		v1.Platform
		RootFS  v1.RootFS `json:"rootfs"`
		History []struct {
			CreatedBy string `json:"created_by"`
		} `json:"history"`
	}
	if err := jsonlimit.Unmarshal(text, &config, maxConfigEntries); err != nil {
		return lineage{isTooLarge: errors.Is(err, jsonlimit.ErrTooManyValues)}, nil
	}
	image := &v1.Image{Platform: config.Platform, RootFS: config.RootFS}
	for _, step := range config.History {
		image.History = append(image.History, v1.History{CreatedBy: step.CreatedBy})
	}
	return lineageOf(image), nil
}
