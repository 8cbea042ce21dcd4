package search

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// Uses says where an image went. Its lists are sorted by repository and digest, and include
// untagged images, restorable ones, and build caches.
type Uses struct {
	// Copies holds the manifest and its platforms in every repository, the manifests with the same
	// configurations if these identify images, and the images and artifacts with the same
	// fingerprints (see package denylist). It is empty if no visible repository has the manifest.
	Copies []UsedImage
	// Supposed holds the copies that have other layers, and share only a configuration that cannot
	// be read. They may be unrelated artifacts.
	Supposed []UsedImage
	// Variants holds the images with the layers and commands of a copy, but with other settings.
	// Either may have been made from the other.
	Variants []UsedImage
	// Descendants holds the images that extend a copy.
	Descendants []UsedImage
	// Similar holds the other images that begin with all layers of a copy.
	Similar []UsedImage
	// Unread holds the live images that may be descendants: their configuration is too large, or
	// they begin with a copy's layers, and their configuration is not stored, as in a cache. It
	// holds a copy only if that image's descendants are unknown.
	Unread []UsedImage
	// Platforms holds the manifests that an index lists, even if they are not stored.
	Platforms []digest.Digest
	// Untraced holds those of the platforms that no repository has. Their copies and descendants
	// are unknown.
	Untraced []UntracedPlatform
	// IsArtifactConfig means that the digest is that of a configuration which identifies no image.
	IsArtifactConfig bool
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
	Blocked      bool           `json:"blocked,omitempty"`      // a block refuses the manifest

	// IsIdentifiedByConfig means that every manifest with the same Config is a copy.
	IsIdentifiedByConfig bool `json:"-"`
}

// UntracedPlatform is a platform of an index whose manifest is not stored.
type UntracedPlatform struct {
	Repository string // of the index
	Digest     digest.Digest
	Platform   string
}

// ListingIndex describes an index that lists an image, directly or through another index.
type ListingIndex struct {
	Digest  digest.Digest `json:"digest"`
	Tags    []string      `json:"tags,omitempty"`
	Deleted bool          `json:"deleted,omitempty"` // the index is deleted, but restorable
}

// Uses finds the copies and descendants of a live or restorable manifest, or of the images with the
// image ID d, in the repositories for which visible returns true. Other repositories have no effect
// on the result. runs may be nil.
func (x *Index) Uses(ctx context.Context, d digest.Digest, visible func(repository string) bool, runs *running.List) (*Uses, error) {
	return x.findUses(ctx, d, visible, runs, subjectOf)
}

func (x *Index) findUses(
	ctx context.Context, d digest.Digest, visible func(string) bool, runs *running.List, describe func(digest.Digest, []*inventory) *subject,
) (*Uses, error) {
	catalog, err := x.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	all, err := x.inventories(ctx, catalog, d, visible)
	if err != nil {
		return nil, err
	}
	s := describe(d, all)
	uses := &Uses{Platforms: s.platforms, Untraced: s.untraced, IsArtifactConfig: s.isArtifactConfig, IsCatalogDamaged: catalog.Damaged()}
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
	uses.Environments = distinct.Sorted(uses.Environments)
	return uses, nil
}

// addUses adds the images of one repository. After an error, they may lack their environments
// and marks.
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
	environments, err := runs.Images(ctx, in.name)
	parents := in.parents()
	judge := x.images.Judge(x.images.Denylist(ctx))
	place := denylist.Place{Repository: in.name, IsCached: x.opt.Mirrored(in.name)}
	for _, m := range matches {
		image := in.describe(m, parents)
		if m.isImage {
			image.Config = m.configDigest
			image.IsIdentifiedByConfig = s.configs[m.config] || len(m.lineage.layers) > 0
		}
		block, judgeErr := judge.OfDigest(ctx, place, m.digest)
		err = cmp.Or(err, judgeErr)
		image.Blocked = block != nil
		image.Environments = environments[m.digest]
		for _, list := range s.listsFor(uses, m, image.Deleted) {
			*list = append(*list, image)
		}
	}
	return err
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
		image.Indexes = append(image.Indexes, ListingIndex{Digest: index.digest, Tags: index.tagNames(), Deleted: in.isDeleted[index.digest]})
	}
	image.Tags = distinct.Sorted(image.Tags)
	return image
}

func (m *manifest) hasLineage() bool { return !m.retry && !m.lineage.isTooLarge }

func (m *manifest) tagNames() (names []string) {
	for _, t := range m.tags {
		names = append(names, t.name)
	}
	return names
}

// isPlatform reports whether a child is not one of BuildKit's attestations. It also checks the
// platform, because runtimes ignore the annotation.
func (c child) isPlatform() bool { return c.subject == "" || c.platform != "unknown/unknown" }

// Locate returns a name for each of the manifests that a visible repository has. It is
// REPOSITORY:TAG if possible, and otherwise REPOSITORY@DIGEST.
func (x *Index) Locate(ctx context.Context, digests []digest.Digest, visible func(repository string) bool) (map[digest.Digest]images.ImageRef, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	names := make(map[digest.Digest]images.ImageRef)
	for _, r := range v.repositories {
		for _, d := range digests {
			m := r.find(d)
			switch {
			case m == nil || names[d].Tag != "":
			case len(m.tags) > 0:
				names[d] = images.ImageRef{Repository: r.name, Tag: m.tags[0].name}
			default:
				names[d] = images.ImageRef{Repository: r.name, Digest: d}
			}
		}
	}
	return names, nil
}

// WithPrefix returns the digests of the manifests, image IDs, and images' layers in the visible
// repositories that begin with an abbreviated digest.
func (x *Index) WithPrefix(ctx context.Context, prefix digest.Digest, visible func(repository string) bool) (digests []digest.Digest, _ error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	add := func(d digest.Digest) {
		if strings.HasPrefix(string(d), string(prefix)) {
			digests = append(digests, d)
		}
	}
	// The search index abbreviates the layers, so one manifest is read for each matching key.
	layers := layerPrefixOf(prefix.Encoded())
	isRead := make(map[digestKey]bool)
	for _, r := range v.repositories {
		for i := range r.manifests {
			m := &r.manifests[i]
			add(m.digest)
			add(m.configDigest)
			for _, key := range m.layers {
				if !layers.matches(key) || isRead[key] {
					continue
				}
				stored, err := x.images.Manifest(ctx, r.name, m.digest)
				if isMissing(err) {
					continue
				}
				if err != nil {
					return nil, err
				}
				isRead[key] = true
				for _, layer := range stored.Document().Layers {
					add(layer.Digest)
				}
			}
		}
		for d := range r.deleted {
			add(d)
		}
	}
	return digests, nil
}
