package search

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// DerivedImages is one page of the tagged images that are built on a base.
type DerivedImages struct {
	Images          []DerivedImage `json:"images"` // sorted by repository and tag
	Count           int            `json:"count"`  // the number of tags on all pages
	RepositoryCount int            `json:"repository_count"`
	// The number of repositories that are not indexed yet, and whose images may be missing.
	PendingRepositories int `json:"pending_repositories"`
	// Unknown lists the requested images whose manifest or configuration is not stored.
	Unknown []digest.Digest `json:"-"`
	// Indexes lists the live and deleted indexes that have the first requested image as a platform.
	Indexes []digest.Digest `json:"-"`
}

// DerivedImage describes a tag that leads to an image that extends a base.
type DerivedImage struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`             // for an index, the digest of the first platform that is built on the base
	Platform   string        `json:"platform,omitempty"` // empty unless the tag points to an index
	// All platforms of the tag's index that are built on the base.
	Platforms []string  `json:"platforms,omitempty"`
	OwnLayers int       `json:"own_layers"`
	Pushed    time.Time `json:"pushed"`
	// The nearest base of the image that digest names, preferably in the requested repository. It
	// is absent if the image extends only its own earlier builds.
	Base *BaseCopy `json:"base,omitempty"`
	// A block refuses the image.
	Blocked bool `json:"blocked,omitempty"`
	// For an index, each distinct nearest base of the platforms, which a partial rebuild can leave.
	Bases []PlatformBase `json:"bases,omitempty"`
}

// PlatformBase describes the nearest base of some platforms of an index.
type PlatformBase struct {
	Platforms []string  `json:"platforms"`
	Base      *BaseCopy `json:"base,omitempty"` // of the first of these platforms
}

// Derived is like Search, for the tags whose image extends one of the given images of a repository.
// Those may be deleted, if they are restorable. The caller checks that the repository is visible.
func (x *Index) Derived(ctx context.Context, repository string, digests []digest.Digest, visible func(repository string) bool, offset, limit int) (*DerivedImages, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	result := &DerivedImages{Images: []DerivedImage{}, PendingRepositories: v.pending}
	own := v.repository(repository)
	var bases baseSet
	for i, d := range digests {
		base, err := x.lineageIn(ctx, own, d)
		switch {
		case isMissing(err), errors.Is(err, images.ErrBucketUnavailable):
			result.Unknown = append(result.Unknown, d)
		case err != nil:
			return nil, err
		default:
			bases.requested = append(bases.requested, &base)
		}
		if i == 0 {
			result.Indexes = own.indexesOf(d)
		}
	}
	bases.addEquals(relativesOf(v.repositories, visible, bases.requested...))
	var rows, derived []derivedTag
	passed := 0
	for _, r := range v.repositories {
		derived = r.appendDerivedTags(derived[:0], bases)
		page := derived[min(max(offset-passed, 0), len(derived)):min(max(offset+limit-passed, 0), len(derived))]
		passed += len(derived)
		current, err := x.currentTags(ctx, r.name, page)
		if err != nil {
			return nil, err
		}
		rows = append(rows, current...)
		if count := len(derived) - len(page) + len(current); count > 0 {
			result.Count += count
			result.RepositoryCount++
		}
	}
	var lineages []*lineage
	for _, row := range rows {
		for _, m := range row.tag.images {
			lineages = append(lineages, &m.lineage)
		}
	}
	related := relativesOf(v.repositories, visible, lineages...)
	for _, row := range rows {
		result.Images = append(result.Images, row.describe(bases, related, repository))
	}
	return result, nil
}

// repository returns an empty repository if the view lacks the named one.
func (v *view) repository(name string) *repository {
	i, isIndexed := slices.BinarySearchFunc(v.repositories, name, func(r *repository, name string) int { return strings.Compare(r.name, name) })
	if !isIndexed {
		return &repository{name: name}
	}
	return v.repositories[i]
}

// lineageIn returns the lineage of a live or restorable image. An artifact has the zero lineage.
func (x *Index) lineageIn(ctx context.Context, r *repository, d digest.Digest) (lineage, error) {
	if m := r.find(d); m != nil && m.isImage && !m.retry {
		return m.lineage, nil
	}
	m, err := x.images.ManifestEvenIfDeleted(ctx, r.name, d)
	if err != nil {
		return lineage{}, err
	}
	doc := m.Document()
	if doc.IsIndex() { // Nested indexes are not followed.
		return lineage{}, images.ErrManifestUnknown
	}
	if !scans.Scannable(doc) {
		return lineage{}, nil
	}
	blob, err := x.images.BlobEvenIfDeleted(ctx, r.name, doc.Config.Digest)
	if err != nil {
		return lineage{}, err
	}
	return readLineage(ctx, blob)
}

func (r *repository) indexesOf(d digest.Digest) (indexes []digest.Digest) {
	if m := r.find(d); m != nil {
		for _, index := range m.parents {
			indexes = append(indexes, index.digest)
		}
	}
	for index, m := range r.deleted {
		if slices.Contains(m.children, d) {
			indexes = append(indexes, index)
		}
	}
	slices.Sort(indexes)
	return slices.Compact(indexes)
}

// derivedTag is a tag with its first image that extends a base.
type derivedTag struct {
	found
	tag  *tag
	base *lineage
}

// appendDerivedTags appends the tags whose image extends one of the bases, sorted by name.
func (r *repository) appendDerivedTags(list []derivedTag, bases baseSet) []derivedTag {
	for i := range r.tags {
		t := &r.tags[i]
		if t.isCache() {
			continue
		}
		for _, m := range t.images {
			if base := bases.baseOf(m); base != nil {
				list = append(list, derivedTag{found{repository: r, manifest: m}, t, base})
				break
			}
		}
	}
	return list
}

// baseSet holds the bases of a query.
type baseSet struct {
	requested []*lineage
	equals    []*lineage // all known images with the layers of a requested one
}

func (s *baseSet) addEquals(related relatives) {
	s.equals = slices.Clone(s.requested)
	for _, base := range s.requested {
		s.equals = slices.AppendSeq(s.equals, related.lineages(base.top))
	}
}

// baseOf returns the first of the requested bases that an image is built on, or nil.
func (s baseSet) baseOf(m *manifest) *lineage {
	for _, base := range s.requested {
		if m.lineage.isBuiltOn(base, slices.Values(s.equals)) {
			return base
		}
	}
	return nil
}

// baseAmong returns the first of the bases that the image extends, whatever their platform, or nil.
func (m *manifest) baseAmong(bases []*lineage) *lineage {
	if i := slices.IndexFunc(bases, m.lineage.extends); i >= 0 {
		return bases[i]
	}
	return nil
}

// currentTags leaves out the tags that have changed in the storage since they were indexed.
func (x *Index) currentTags(ctx context.Context, repository string, list []derivedTag) (current []derivedTag, _ error) {
	if len(list) == 0 {
		return nil, nil
	}
	names := make([]string, len(list))
	for i, row := range list {
		names[i] = row.tag.name
	}
	stored, err := x.images.ReadTags(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	for i, row := range list {
		if stored[i].Digest == row.tag.digest {
			current = append(current, row)
		}
	}
	return current, nil
}

// describe prefers the copies of bases in the given repository.
func (row derivedTag) describe(bases baseSet, related relatives, repository string) DerivedImage {
	m, own := row.manifest, &row.manifest.lineage
	image := DerivedImage{
		Repository: row.repository.name, Tag: row.tag.name, Digest: m.digest, OwnLayers: len(own.layers) - len(row.base.layers), Pushed: m.pushed.Time().UTC(),
		Base: related.nearestBase(m, repository),
	}
	if row.tag.digest == m.digest {
		return image
	}
	image.Platform = m.platform()
	for _, other := range row.tag.images {
		if other.platform() != "" && bases.baseOf(other) != nil {
			image.addPlatform(other.platform(), related.nearestBase(other, repository))
		}
	}
	return image
}

func (image *DerivedImage) addPlatform(platform string, base *BaseCopy) {
	image.Platforms = append(image.Platforms, platform)
	i := slices.IndexFunc(image.Bases, func(known PlatformBase) bool { return isSameRelease(known.Base, base) })
	if i < 0 {
		i = len(image.Bases)
		image.Bases = append(image.Bases, PlatformBase{Base: base})
	}
	image.Bases[i].Platforms = append(image.Bases[i].Platforms, platform)
}

// isSameRelease reports whether two bases are one image, or platforms of one index with the same
// tags. Either may be nil.
func isSameRelease(a, b *BaseCopy) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Repository == b.Repository && cmp.Or(a.Index, a.Digest) == cmp.Or(b.Index, b.Digest) && slices.Equal(a.Tags, b.Tags)
}

// nearestBase returns an image's first base, or nil. It prefers a copy in the given repository.
func (related relatives) nearestBase(m *manifest, repository string) *BaseCopy {
	own := &m.lineage
	ancestors := related.withoutEarlierBuilds(related.ancestors(own), own, m.config)
	if len(ancestors) == 0 {
		return nil
	}
	nearest := slices.MinFunc(ancestors, nearerFirst)
	ancestors = slices.DeleteFunc(ancestors, func(f found) bool { return nearerFirst(nearest, f) < 0 })
	if len(ancestors) == 1 { // Moved tags only decide between copies.
		return new(nearest.baseCopy())
	}
	copies := describeBases(ancestors, own)[0].Copies
	i := slices.IndexFunc(copies, func(c BaseCopy) bool { return c.Repository == repository })
	return &copies[max(i, 0)]
}
