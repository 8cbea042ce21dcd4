package purge

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// MaxImages limits each list of images in Holders.
const MaxImages = 100

// Holders names the images that still have a part of the purged content.
type Holders struct {
	// Layers lists the layers that other images have.
	Layers []SharedLayer
	// Remaining lists the images that nobody can accept as unrelated: copies, variants,
	// descendants, the images with a blocked layer, and the build caches with a layer that no other
	// image has.
	Remaining []gc.Remaining
	// HasBlockedLayer means that a block already refuses one of the Layers.
	HasBlockedLayer bool
	// Broken lists the deleted images that cannot be restored without the purged blob or platform.
	Broken []Image
	// Unsearched lists the repositories that cannot be read completely.
	Unsearched []string
	// IsCatalogDamaged means that further repositories may exist.
	IsCatalogDamaged bool
}

// SharedLayer is a layer of the purged image that stays readable, perhaps compressed differently.
type SharedLayer struct {
	Digest digest.Digest `json:"digest"`
	Images []Image       `json:"images"` // up to MaxImages
	Total  int           `json:"total"`  // the number of all images with the layer
}

// Image is a live or restorable manifest.
type Image struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Tags       []string      `json:"tags,omitempty"` // including those of its indexes
	Deleted    bool          `json:"deleted,omitempty"`
}

// String names the image by its tags, or else by its digest.
func (i Image) String() string {
	name := images.Name(i.Repository, "", i.Digest)
	if len(i.Tags) > 0 {
		const maxTags = 3
		name = i.Repository + ":" + strings.Join(i.Tags[:min(len(i.Tags), maxTags)], ",")
	}
	if i.Deleted {
		name += " (deleted)"
	}
	return name
}

// FindHolders searches every repository for what a purge has left, or would leave. It reads all
// manifests, and their configurations if the purged image had one.
func FindHolders(ctx context.Context, store *images.Store, request gc.Purge, done gc.Purged) (Holders, error) {
	blocks, err := store.StoredDenylist(ctx)
	if err != nil {
		return Holders{}, err
	}
	f := newFinder(store, request, done)
	index := search.New(store, search.Options{Wait: 24 * time.Hour})
	defer index.Close()
	uses, err := index.Select(ctx, func(string) bool { return true }, nil, func(repository string, d digest.Digest) (bool, error) {
		m, err := f.examine(ctx, repository, d)
		if m.reason == "" && len(m.layers) == 0 && !m.isBroken {
			return false, err
		}
		f.matches[db.Object{Repository: repository, Digest: d}] = m
		return true, err
	})
	if err != nil {
		return Holders{}, err
	}
	h := f.summarize(uses.Copies, blocks)
	h.Unsearched = uses.Unsearched
	h.IsCatalogDamaged = uses.IsCatalogDamaged
	return h, nil
}

type finder struct {
	store   *images.Store
	request gc.Purge
	done    gc.Purged

	manifests    map[digest.Digest]bool          // including the kept platforms and attachments
	blobs        map[digest.Digest]bool          // of the purged manifests, or the purged blob
	byDiffID     map[digest.Digest]digest.Digest // the purged layers
	fingerprints *denylist.List                  // of the purged manifests

	matches map[db.Object]match
	// isStored saves a read for each image on a shared base. It keeps no negative result, which
	// would hide a layer that is pushed again during the search.
	isStored map[digest.Digest]bool
}

// A match says what a manifest has of the purged content.
type match struct {
	layers       []digest.Digest // as the purged image names them
	reason       string          // set for a copy, a variant, or a descendant
	isBuildCache bool
	isBroken     bool // it is an index, and loses a purged manifest
}

var reasons = map[denylist.Relation]string{
	denylist.Copy:       "is a copy",
	denylist.Variant:    "differs only in its settings",
	denylist.Descendant: "is built on the purged image",
}

func newFinder(store *images.Store, request gc.Purge, done gc.Purged) *finder {
	f := &finder{
		store: store, request: request, done: done, manifests: make(map[digest.Digest]bool), blobs: make(map[digest.Digest]bool),
		byDiffID: make(map[digest.Digest]digest.Digest), matches: make(map[db.Object]match), isStored: make(map[digest.Digest]bool),
	}
	if !done.Manifest {
		f.blobs[request.Digest] = true
	}
	var fingerprints []digest.Digest
	for _, d := range slices.Sorted(maps.Keys(done.Parts)) {
		parts := done.Parts[d]
		f.manifests[d] = true
		fingerprints = append(fingerprints, parts.Fingerprints...)
		for _, blob := range slices.Concat(parts.Blobs, parts.Children) {
			id := parts.DiffIDs[blob]
			if denylist.IsEmptyLayer(blob) || denylist.IsEmptyLayer(id) {
				continue
			}
			f.blobs[blob] = true
			if id != "" {
				f.byDiffID[id] = blob
			}
		}
	}
	for _, kept := range done.Remaining {
		if kept.Repository == request.Repository {
			f.manifests[kept.Digest] = true
		}
	}
	f.fingerprints = denylist.New(denylist.Entry{Image: denylist.ImageName(request.Digest), Parts: fingerprints})
	return f
}

func (f *finder) examine(ctx context.Context, repository string, d digest.Digest) (found match, _ error) {
	if f.manifests[d] {
		if repository == f.request.Repository { // It is purged, or the purge has named it.
			return found, nil
		}
		found.reason = reasons[denylist.Copy]
	}
	m, err := f.store.ManifestEvenIfDeleted(ctx, repository, d)
	if errors.Is(err, images.ErrManifestUnknown) {
		return match{}, nil
	}
	if err != nil {
		return found, err
	}
	doc := m.Document()
	found.isBroken = repository == f.request.Repository && slices.ContainsFunc(doc.Manifests, func(entry v1.Descriptor) bool {
		_, isPurged := f.done.Parts[entry.Digest]
		return isPurged
	})
	build := new(denylist.Build)
	if len(f.byDiffID) > 0 {
		if build, err = f.store.StoredBuild(ctx, repository, doc); err != nil {
			return found, err
		}
	}
	found.layers, err = f.layersIn(ctx, doc, build)
	if err != nil {
		return found, err
	}
	if len(found.layers) == 0 || found.reason != "" {
		return found, nil
	}
	found.isBuildCache = doc.IsIndex() || (doc.Config != nil && strings.Contains(doc.Config.MediaType, "buildkit.cacheconfig"))
	found.reason = reasons[f.fingerprints.RelationOf(doc, build)]
	return found, nil
}

// layersIn returns the purged layers that a manifest has, and that the registry still stores. For
// the purge of a blob, it returns that blob in any case, and also as a configuration.
func (f *finder) layersIn(ctx context.Context, doc *db.Document, build *denylist.Build) (layers []digest.Digest, _ error) {
	if !f.done.Manifest {
		if slices.ContainsFunc(doc.References, func(r db.Reference) bool { return f.blobs[r.Digest] }) {
			layers = append(layers, f.request.Digest)
		}
		return layers, nil
	}
	for i, entry := range slices.Concat(doc.Layers, doc.Manifests) {
		layer := entry.Digest
		if !f.blobs[layer] && i < len(build.DiffIDs) {
			layer = f.byDiffID[build.DiffIDs[i]]
		}
		if !f.blobs[layer] || slices.Contains(layers, layer) || slices.Contains(f.done.Gone, entry.Digest) {
			continue
		}
		if !f.isStored[entry.Digest] {
			isStored, err := f.store.KnowsBlob(ctx, entry.Digest)
			if err != nil {
				return layers, err
			}
			f.isStored[entry.Digest] = isStored
		}
		if f.isStored[entry.Digest] {
			layers = append(layers, layer)
		}
	}
	return layers, nil
}

func (f *finder) summarize(selected []search.UsedImage, blocks *denylist.List) (h Holders) {
	matchOf := func(u search.UsedImage) match {
		m := f.matches[db.Object{Repository: u.Repository, Digest: u.Digest}]
		m.isBuildCache = f.done.Manifest && (m.isBuildCache || u.BuildCache)
		return m
	}
	// A cache also has the base, which must not force the operator to purge every cache.
	inOrdinaryImage := make(map[digest.Digest]bool)
	for _, u := range selected {
		if m := matchOf(u); !m.isBuildCache {
			for _, layer := range m.layers {
				inOrdinaryImage[layer] = true
			}
		}
	}
	isBlobRemoved := !f.done.Manifest && len(f.done.Blobs) > 0
	layers := make(map[digest.Digest]SharedLayer)
	for _, u := range selected {
		m := matchOf(u)
		image := Image{Repository: u.Repository, Digest: u.Digest, Tags: u.Tags, Deleted: u.Deleted}
		if m.isBroken {
			h.Broken = appendLimited(h.Broken, image)
			for _, outer := range u.Indexes {
				h.Broken = appendLimited(h.Broken, Image{Repository: u.Repository, Digest: outer.Digest, Deleted: outer.Deleted})
			}
		}
		if isBlobRemoved && (u.Repository == f.request.Repository || len(f.done.Shared) == 0) {
			if u.Deleted && len(m.layers) > 0 {
				h.Broken = appendLimited(h.Broken, image)
			}
			continue
		}
		for _, d := range m.layers {
			layers[d] = SharedLayer{Digest: d, Images: appendLimited(layers[d].Images, image), Total: layers[d].Total + 1}
			if blocks.OfLayer(denylist.Place{Repository: u.Repository}, d) != nil {
				h.HasBlockedLayer = true
				m.reason = cmp.Or(m.reason, "has the blocked layer "+string(d))
			}
			if m.reason == "" && !inOrdinaryImage[d] {
				m.reason = "is a build cache"
			}
		}
		if m.reason != "" {
			h.Remaining = appendLimited(h.Remaining, gc.Remaining{Repository: u.Repository, Digest: u.Digest, Reason: image.subject() + " " + m.reason})
		}
	}
	for _, d := range slices.Sorted(maps.Keys(layers)) {
		h.Layers = append(h.Layers, layers[d])
	}
	return h
}

// subject begins a sentence about the image, after its digest.
func (i Image) subject() string {
	switch {
	case len(i.Tags) > 0:
		return i.String()
	case i.Deleted:
		return "that deleted image"
	}
	return "that image"
}

func appendLimited[T any](list []T, item T) []T {
	if len(list) == MaxImages {
		return list
	}
	return append(list, item)
}
