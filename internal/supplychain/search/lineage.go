package search

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"unique"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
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
	// fingerprint abbreviates denylist.Build.CopyFingerprint. It is 0 if top is.
	fingerprint digestKey
	// isTooLarge means that the other fields are unknown.
	isTooLarge bool
}

// lineageOf returns a lineage whose fingerprint ignores the settings.
func lineageOf(config *v1.Image) lineage {
	if len(config.RootFS.DiffIDs) > maxLayers {
		return lineage{isTooLarge: true}
	}
	b := &denylist.Build{Platform: images.PlatformKey(&config.Platform), DiffIDs: config.RootFS.DiffIDs}
	for _, step := range config.History {
		b.Commands = append(b.Commands, step.CreatedBy)
	}
	return lineageOfBuild(b)
}

func lineageOfBuild(b *denylist.Build) lineage {
	l := lineage{layers: make(chain, 0, len(b.DiffIDs)), steps: make(chain, 0, min(len(b.Commands), maxSteps))}
	for _, id := range b.DiffIDs {
		l.layers = l.layers.with(string(id))
	}
	for _, command := range b.Commands[:cap(l.steps)] {
		l.steps = l.steps.with(command)
	}
	if b.HasFiles() {
		l.top = l.layers.last()
		l.fingerprint = keyOf(b.CopyFingerprint())
	}
	l.platform = unique.Make(fmt.Sprintf("%.100s", b.Platform))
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

// readLineage returns a lineage without layers for a configuration that is invalid.
func readLineage(ctx context.Context, blob *images.Blob) (lineage, error) {
	b, err := images.ReadBuild(ctx, blob)
	if errors.Is(err, images.ErrConfigTooLarge) {
		return lineage{isTooLarge: true}, nil
	}
	if err != nil {
		return lineage{}, err
	}
	return lineageOfBuild(b), nil
}
