package search

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Uses says where an image went. Its lists are sorted by repository and digest, and include
// untagged images, restorable ones, and build caches.
type Uses struct {
	// Copies holds the manifest and its platforms in every repository, and the runnable images with
	// the same configurations. It is empty if no visible repository has the manifest.
	Copies []UsedImage
	// Descendants holds the images that extend a copy.
	Descendants []UsedImage
	// Similar holds the other images that begin with all layers of a copy.
	Similar []UsedImage
	// Unread holds the live images whose configuration is too large, or is not stored, as in a
	// cache. They may be descendants. It holds a copy only if that image's descendants are unknown.
	Unread []UsedImage
	// Platforms holds the manifests that an index lists, even if they are not stored.
	Platforms []digest.Digest
	// Environments run a copy or a descendant.
	Environments []string
	// Unsearched names the repositories that are not indexed yet, or cannot be read completely.
	Unsearched []string
	// IsCatalogDamaged means that further repositories may exist, whose names are lost.
	IsCatalogDamaged bool
}

// UsedImage describes a manifest in one repository.
type UsedImage struct {
	Repository   string         `json:"repository"`
	Digest       digest.Digest  `json:"digest"`
	Config       digest.Digest  `json:"config,omitempty"` // the digest of a runnable image's configuration
	IsIndex      bool           `json:"is_index,omitempty"`
	Platform     string         `json:"platform,omitempty"` // empty unless an index lists the image
	Tags         []string       `json:"tags,omitempty"`     // including those of its indexes
	Indexes      []ListingIndex `json:"indexes,omitempty"`
	Deleted      bool           `json:"deleted,omitempty"` // the manifest is deleted, but restorable
	BuildCache   bool           `json:"build_cache,omitempty"`
	Environments []string       `json:"environments,omitempty"` // the environments that run it
}

// ListingIndex describes an index that lists an image, directly or through another index.
type ListingIndex struct {
	Digest    digest.Digest   `json:"digest"`
	Tags      []string        `json:"tags,omitempty"`
	Platforms []digest.Digest `json:"-"`
	Deleted   bool            `json:"deleted,omitempty"` // the index is deleted, but restorable
}

// Uses finds the copies and descendants of a live or restorable manifest in the repositories for
// which visible returns true. Other repositories have no effect on the result. runs may be nil.
func (x *Index) Uses(ctx context.Context, d digest.Digest, visible func(repository string) bool, runs *running.List) (*Uses, error) {
	catalog, err := x.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	all, err := x.inventories(ctx, catalog, d, visible)
	if err != nil {
		return nil, err
	}
	s := subjectOf(d, all)
	uses := &Uses{Platforms: s.platforms, IsCatalogDamaged: catalog.Damaged()}
	for _, in := range all {
		if err := x.addUses(ctx, uses, s, in, runs); err != nil {
			x.images.Logger().Warn("cannot search a repository for the uses of an image", "repository", in.name, "error", err)
			in.isIncomplete = true
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if in.isIncomplete {
			uses.Unsearched = append(uses.Unsearched, in.name)
		}
	}
	for _, image := range slices.Concat(uses.Copies, uses.Descendants) {
		uses.Environments = append(uses.Environments, image.Environments...)
	}
	uses.Environments = sortedSet(uses.Environments)
	return uses, nil
}

func sortedSet(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}

// subject holds what identifies the copies and descendants of a manifest.
type subject struct {
	platforms []digest.Digest
	digests   map[digest.Digest]bool // the manifest and its platforms
	// configs holds the configurations of the runnable ones. A value is false if no copy's
	// configuration is stored.
	configs map[digestKey]bool
	bases   []*lineage
}

func subjectOf(d digest.Digest, all []*inventory) *subject {
	s := &subject{digests: map[digest.Digest]bool{d: true}, configs: make(map[digestKey]bool)}
	for queue := []digest.Digest{d}; len(queue) > 0; queue = queue[1:] {
		for _, in := range all {
			m := in.manifest(queue[0])
			if m == nil {
				continue
			}
			if m.isImage {
				s.configs[m.config] = false
			}
			for _, platform := range m.platforms() {
				if !s.digests[platform] {
					s.digests[platform] = true
					s.platforms = append(s.platforms, platform)
					queue = append(queue, platform)
				}
			}
		}
	}
	for _, in := range all {
		for _, m := range in.manifests {
			if isRead, isCopy := s.configs[m.config]; isCopy && !isRead && m.isImage && m.hasLineage() {
				s.configs[m.config] = true
				s.bases = append(s.bases, &m.lineage)
			}
		}
	}
	return s
}

// listsFor returns the lists in which a manifest belongs.
func (s *subject) listsFor(uses *Uses, m *manifest, isDeleted bool) []*[]UsedImage {
	isRead, hasConfig := s.configs[m.config]
	hasLayersOf := func(base *lineage) bool { return base.top != 0 && m.lineage.layers.hasPrefix(base.layers) }
	switch {
	case m.isImage && hasConfig && !isRead:
		return []*[]UsedImage{&uses.Copies, &uses.Unread}
	case s.digests[m.digest], m.isImage && hasConfig:
		return []*[]UsedImage{&uses.Copies}
	case m.baseAmong(s.bases) != nil:
		return []*[]UsedImage{&uses.Descendants}
	case slices.ContainsFunc(s.bases, hasLayersOf):
		return []*[]UsedImage{&uses.Similar}
	case m.isImage && !m.hasLineage() && !isDeleted && len(s.bases) > 0:
		return []*[]UsedImage{&uses.Unread}
	}
	return nil
}

// addUses adds the images of one repository. After an error, some lack their details.
func (x *Index) addUses(ctx context.Context, uses *Uses, s *subject, in *inventory, runs *running.List) error {
	var matches []*manifest
	for _, m := range in.manifests {
		if s.listsFor(uses, m, in.isDeleted[m.digest]) != nil {
			matches = append(matches, m)
		}
	}
	if len(matches) == 0 {
		return nil
	}
	var g errgroup.Group
	g.SetLimit(16)
	var environments map[digest.Digest][]string
	g.Go(func() (err error) {
		environments, err = runs.Images(ctx, in.name)
		return err
	})
	configs := make([]digest.Digest, len(matches))
	for i, m := range matches {
		if m.isImage {
			g.Go(func() (err error) {
				configs[i], err = x.configOf(ctx, in.name, m.digest)
				return err
			})
		}
	}
	err := g.Wait()
	parents := in.parents()
	for i, m := range matches {
		image := in.describe(m, parents)
		image.Config = configs[i]
		image.Environments = environments[m.digest]
		for _, list := range s.listsFor(uses, m, image.Deleted) {
			*list = append(*list, image)
		}
	}
	return err
}

// configOf reads the digest of an image's configuration, which the search index abbreviates.
func (x *Index) configOf(ctx context.Context, repository string, d digest.Digest) (digest.Digest, error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	m, err := x.images.ManifestEvenIfDeleted(ctx, repository, d)
	if err != nil {
		return "", err
	}
	return m.Document().Config.Digest, nil
}

func (in *inventory) describe(m *manifest, parents map[digest.Digest][]*manifest) UsedImage {
	image := UsedImage{Repository: in.name, Digest: m.digest, IsIndex: len(m.children) > 0, Deleted: in.isDeleted[m.digest], Tags: m.tagNames()}
	image.BuildCache = m.isImage && found{repository: in.indexed, manifest: m}.isBuildCache()
	seen := make(map[*manifest]bool)
	for queue := slices.Clone(parents[m.digest]); len(queue) > 0; queue = queue[1:] {
		index := queue[0]
		if seen[index] {
			continue
		}
		seen[index] = true
		queue = append(queue, parents[index.digest]...)
		if i := slices.IndexFunc(index.children, func(c child) bool { return c.digest == m.digest }); i >= 0 {
			image.Platform = index.children[i].platform
		}
		image.Tags = append(image.Tags, index.tagNames()...)
		image.Indexes = append(image.Indexes, ListingIndex{Digest: index.digest, Tags: index.tagNames(), Platforms: index.platforms(), Deleted: in.isDeleted[index.digest]})
	}
	image.Tags = sortedSet(image.Tags)
	return image
}

func (m *manifest) hasLineage() bool { return !m.retry && !m.lineage.isTooLarge }

func (m *manifest) tagNames() (names []string) {
	for _, t := range m.tags {
		names = append(names, t.name)
	}
	return names
}

// platforms returns the children of an index, except for BuildKit's attestations. It also checks
// their platform, because runtimes ignore the annotation.
func (m *manifest) platforms() (list []digest.Digest) {
	for _, c := range m.children {
		if c.subject == "" || c.platform != "unknown/unknown" {
			list = append(list, c.digest)
		}
	}
	return list
}
