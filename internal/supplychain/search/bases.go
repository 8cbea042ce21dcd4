package search

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Base describes the image with the most diff_ids that are a proper prefix of another image's,
// among those that the user may pull.
type Base struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`        // of one platform's image
	Tag        string        `json:"tag,omitempty"` // a tag that still leads to the base
	Layers     int           `json:"layers"`
	// If the base is outdated, its former tag, which now points to a newer image with other layers.
	LostTag string `json:"lost_tag,omitempty"`
}

// recheckInterval is how long the search index may miss changes that no query has waited for: a
// base that was pushed after the images that are built on it, or a blob that a cache has fetched.
const recheckInterval = time.Minute

// Base returns the base of an image with the given diff_ids, or nil. It considers only the
// repositories for which visible returns true. If isKnown is false, the search index could not be
// updated within the wait.
//
// Every page of an image needs its base, so Base waits for an update only if the search index lacks
// the image, or if the base's repository has changed.
func (x *Index) Base(ctx context.Context, image images.ImageRef, diffIDs []digest.Digest, visible func(repository string) bool, wait time.Duration) (base *Base, isKnown bool) {
	own := chainOf(diffIDs)
	if len(own) < 2 {
		return nil, true
	}
	if base, isKnown := x.indexedBase(ctx, image, own, visible); isKnown {
		return base, true
	}
	done, _ := x.requestUpdate()
	select {
	case <-done:
	case <-time.After(wait):
	case <-ctx.Done():
	}
	return x.indexedBase(ctx, image, own, visible)
}

// indexedBase is like Base, but never waits.
func (x *Index) indexedBase(ctx context.Context, image images.ImageRef, own chain, visible func(string) bool) (_ *Base, isKnown bool) {
	var best found
	repositories := x.repositoriesWith(image)
	for _, e := range repositories {
		for i := range e.manifests {
			candidate := found{repository: e.repository, manifest: &e.manifests[i]}
			if own.extends(candidate.manifest.chain) && candidate.isBetterBase(best) && visible(e.name) {
				best = candidate
			}
		}
	}
	if best.manifest == nil {
		return nil, len(repositories) > 0
	}
	// Damage in the base's repository must not break the pages of other images. The update logs it.
	current, err := x.changes.Fingerprints(ctx, []string{best.repository.name})
	isCurrent := err == nil && current[0].Fingerprint == best.repository.fingerprint
	if !isCurrent {
		return nil, false
	}
	return best.repository.describeBase(best.manifest), true
}

// repositoriesWith returns all indexed repositories, or nil if the search index is still being
// built or lacks the image. It starts an update if the last one is old.
func (x *Index) repositoriesWith(image images.ImageRef) []entry {
	x.mu.Lock()
	defer x.mu.Unlock()
	e, isIndexed := x.repositories[image.Repository]
	if !isIndexed || !x.isFilled || e.find(image.Digest) == nil {
		return nil
	}
	all := slices.Collect(maps.Values(x.repositories))
	if x.running == nil && x.now().Sub(x.endedAt) > recheckInterval {
		x.next = make(chan struct{})
		x.startUpdate()
	}
	return all
}

// isBetterBase prefers more layers. Among images with the same layers, it prefers the original to
// those that only add settings, and then to later copies.
func (f found) isBetterBase(other found) bool {
	a, b := f.manifest, other.manifest
	return b == nil || cmp.Or(
		cmp.Compare(len(b.chain), len(a.chain)), cmp.Compare(a.steps, b.steps), cmp.Compare(a.pushed, b.pushed), strings.Compare(f.repository.name, other.repository.name),
	) < 0
}

func (r *repository) describeBase(m *manifest) *Base {
	base := &Base{Repository: r.name, Digest: m.digest, Layers: len(m.chain)}
	names := []digestKey{keyOf(m.digest)}
	for _, index := range m.parents {
		names = append(names, keyOf(index.digest))
	}
	for _, t := range m.allTags() {
		base.Tag = moreSpecific(base.Tag, t.name)
	}
	for _, t := range r.tags {
		wasBase := slices.ContainsFunc(t.former, func(key digestKey) bool { return slices.Contains(names, key) })
		if now := r.find(t.digest); wasBase && now != nil && now.pushed > m.pushed && !r.hasLayersOf(now, m) {
			base.LostTag = moreSpecific(base.LostTag, t.name)
		}
	}
	return base
}

// hasLayersOf reports whether a manifest, or one of its platforms, has the same layers as an image.
func (r *repository) hasLayersOf(m, image *manifest) bool {
	return slices.Equal(m.chain, image.chain) || slices.ContainsFunc(m.children, func(c child) bool {
		platform := r.find(c.digest)
		return platform != nil && slices.Equal(platform.chain, image.chain)
	})
}

// moreSpecific returns the longer of two tags, but prefers any tag to "latest". a may be "".
func moreSpecific(a, b string) string {
	isLonger := len(b) > len(a) && b != "latest"
	if a == "" || a == "latest" || isLonger {
		return b
	}
	return a
}

// allTags returns the tags of a manifest, and of the image indexes that list it.
func (m *manifest) allTags() []*tag {
	tags := slices.Clone(m.tags)
	for _, index := range m.parents {
		tags = append(tags, index.tags...)
	}
	return tags
}

// DerivedImages is one page of the tagged images that are built on a base.
type DerivedImages struct {
	Images          []DerivedImage `json:"images"` // sorted by repository and tag
	Count           int            `json:"count"`  // the number of tags on all pages
	RepositoryCount int            `json:"repository_count"`
	// The number of repositories that are not indexed yet, and whose images may be missing.
	PendingRepositories int `json:"pending_repositories"`
}

// DerivedImage describes a tag that leads to an image with all layers of a base, and further
// layers.
type DerivedImage struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`             // for an index, the digest of the platform that is built on the base
	Platform   string        `json:"platform,omitempty"` // empty unless the tag points to an index
	OwnLayers  int           `json:"own_layers"`
	Pushed     time.Time     `json:"pushed"`
}

// Derived is like Search, for the images that are built on the base with the given diff_ids.
func (x *Index) Derived(ctx context.Context, diffIDs []digest.Digest, visible func(repository string) bool, offset, limit int) (*DerivedImages, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	base := chainOf(diffIDs)
	result := &DerivedImages{Images: []DerivedImage{}, PendingRepositories: v.pending}
	passed := 0
	for _, r := range v.repositories {
		derived := r.derivedTags(base)
		page := derived[min(max(offset-passed, 0), len(derived)):min(max(offset+limit-passed, 0), len(derived))]
		passed += len(derived)
		current, err := x.currentImages(ctx, r.name, page, base)
		if err != nil {
			return nil, err
		}
		result.Images = append(result.Images, current...)
		if count := len(derived) - len(page) + len(current); count > 0 {
			result.Count += count
			result.RepositoryCount++
		}
	}
	return result, nil
}

// taggedImage is a tag with the image that it leads to, directly or through an index.
type taggedImage struct {
	*tag
	image *manifest
}

// derivedTags returns the tags that lead to an image that is built on base, sorted by name.
func (r *repository) derivedTags(base chain) (list []taggedImage) {
	for i := range r.manifests {
		if m := &r.manifests[i]; m.chain.extends(base) {
			for _, t := range m.allTags() {
				list = append(list, taggedImage{t, m})
			}
		}
	}
	slices.SortStableFunc(list, func(a, b taggedImage) int { return strings.Compare(a.name, b.name) })
	return slices.CompactFunc(list, func(a, b taggedImage) bool { return a.tag == b.tag })
}

// currentImages leaves out the tags that have changed in the storage since they were indexed.
func (x *Index) currentImages(ctx context.Context, repository string, list []taggedImage, base chain) (current []DerivedImage, _ error) {
	if len(list) == 0 {
		return nil, nil
	}
	names := make([]string, len(list))
	for i, t := range list {
		names[i] = t.name
	}
	stored, err := x.images.ReadTags(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	for i, t := range list {
		if stored[i].Digest != t.digest {
			continue
		}
		image := DerivedImage{Repository: repository, Tag: t.name, Digest: t.image.digest, OwnLayers: len(t.image.chain) - len(base), Pushed: t.image.pushed.Time().UTC()}
		if t.digest != t.image.digest {
			image.Platform = t.image.platform()
		}
		current = append(current, image)
	}
	return current, nil
}
