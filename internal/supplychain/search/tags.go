package search

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// deletedManifest says which images a deleted manifest stood for. It has neither a configuration
// nor children if the manifest could no longer be restored when it was read.
type deletedManifest struct {
	version  format.Timestamp // of the deletion's entry in the list of manifests, if it has one
	config   digestKey
	children []digest.Digest
}

// namedImage is an image in a tag's history.
type namedImage struct {
	config digestKey
	age    int // the number of manifests that the tag has named since
}

func formerManifests(t *db.Tag) (digests []digest.Digest) {
	for _, change := range t.History {
		if db.ValidateDigest(change.Digest) == nil {
			digests = append(digests, change.Digest)
		}
	}
	return digests
}

// readDeleted fills r.deleted. Without it, the cleanup of an untagged index would hide that a tag
// has moved on from the index's platforms.
func (u *update) readDeleted(ctx context.Context, r *repository, manifests *store.List, old *repository) (err error) {
	r.deleted = make(map[digest.Digest]deletedManifest)
	var queue []digest.Digest
	for _, t := range r.tags {
		queue = append(queue, t.former...)
	}
	for ; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if _, isDone := r.deleted[d]; isDone || r.find(d) != nil {
			continue
		}
		entry, _ := manifests.Get(db.PackDigest(d))
		m, isKnown := old.deleted[d]
		if !isKnown || m.version != entry.Timestamp {
			if m, err = u.readDeletedManifest(ctx, r.name, d); err != nil {
				return err
			}
			m.version = entry.Timestamp
		}
		r.deleted[d] = m
		queue = append(queue, m.children...)
	}
	return nil
}

func (u *update) readDeletedManifest(ctx context.Context, repository string, d digest.Digest) (m deletedManifest, _ error) {
	stored, err := u.images.ManifestEvenIfDeleted(ctx, repository, d)
	if isMissing(err) {
		return m, nil
	}
	if err != nil {
		return m, err
	}
	doc := stored.Document()
	if doc.Config != nil {
		m.config = keyOf(doc.Config.Digest)
	}
	for _, e := range doc.Manifests[:min(len(doc.Manifests), maxChildren)] {
		m.children = append(m.children, e.Digest)
	}
	return m, nil
}

// linkTags connects each tag to its present and former images.
func (r *repository) linkTags() {
	r.movingTags = make(map[digestKey][]*tag)
	r.isCache = len(r.tags) > 0
	for i := range r.tags {
		t := &r.tags[i]
		r.isCache = r.isCache && t.isCache()
		t.images = r.imagesOf(t)
		t.named = nil
		if len(t.former) == 0 {
			continue
		}
		for age, d := range slices.Concat([]digest.Digest{t.digest}, t.former) {
			for _, config := range r.configsOf(d) {
				t.named = append(t.named, namedImage{config, age})
				if tags := r.movingTags[config]; len(tags) == 0 || tags[len(tags)-1] != t {
					r.movingTags[config] = append(tags, t)
				}
			}
		}
	}
}

func (r *repository) imagesOf(t *tag) []*manifest {
	top := r.find(t.digest)
	if top == nil || !slices.Contains(top.tags, t) { // The tag of an attachment names no image.
		return nil
	}
	return r.imagesIn(top)
}

// imagesIn returns the platforms of an index, or the image itself. top may be nil.
func (r *repository) imagesIn(top *manifest) []*manifest {
	if top == nil {
		return nil
	}
	list := []*manifest{top}
	for _, c := range top.children {
		list = append(list, r.find(c.digest))
	}
	return slices.DeleteFunc(list, func(m *manifest) bool { return m == nil || !m.isImage })
}

// configsOf returns the configurations of a live or deleted manifest, and of its platforms.
func (r *repository) configsOf(d digest.Digest) (configs []digestKey) {
	add := func(d digest.Digest) {
		if m := r.find(d); m != nil && m.isImage {
			configs = append(configs, m.config)
		} else if config := r.deleted[d].config; config != 0 {
			configs = append(configs, config)
		}
	}
	add(d)
	if m := r.find(d); m != nil {
		for _, c := range m.children {
			add(c.digest)
		}
	}
	for _, child := range r.deleted[d].children {
		add(child)
	}
	return configs
}

// allTags returns the tags of a manifest, and of the image indexes that list it.
func (m *manifest) allTags() []*tag {
	tags := slices.Clone(m.tags)
	for _, index := range m.parents {
		tags = append(tags, index.tags...)
	}
	return tags
}

func (t *tag) isCache() bool { return label.IsCacheTag(t.name) }

// isBuildCache reports whether an image has only a build cache's tags. An untagged image is judged
// by its former tags, or else by those of its repository.
func (f found) isBuildCache() bool {
	tags := f.manifest.allTags()
	if len(tags) == 0 {
		tags = f.repository.movingTags[f.manifest.config]
	}
	if len(tags) == 0 {
		return f.repository.isCache
	}
	return !slices.ContainsFunc(tags, func(t *tag) bool { return !t.isCache() })
}

// hasEarlierBuild reports whether a tag has named the image with the given configuration before it
// named f.
func (f found) hasEarlierBuild(config digestKey) bool {
	own := f.manifest.config
	return slices.ContainsFunc(f.repository.movingTags[own], func(t *tag) bool {
		newest := t.named[slices.IndexFunc(t.named, func(n namedImage) bool { return n.config == own })]
		return slices.ContainsFunc(t.named, func(n namedImage) bool { return n.config == config && n.age > newest.age })
	})
}

// movedTo returns the image to which the tag has moved on from base, or nil if the tag gives the
// shown image no reason for a rebuild.
func (t *tag) movedTo(base, shown *lineage) *manifest {
	now := t.imagesLike(shown)
	if len(now) == 0 { // A build for amd64/v3, for example, uses a base for amd64.
		now = t.imagesLike(base)
	}
	isInUse := func(m *manifest) bool {
		if len(m.lineage.layers) < len(base.layers) {
			return false // The shown image still has the layers that the tag has dropped.
		}
		return m.lineage.top == base.top || shown.equals(&m.lineage) || shown.extends(&m.lineage)
	}
	if len(now) == 0 || slices.ContainsFunc(now, isInUse) {
		return nil
	}
	return now[0]
}

// imagesLike returns the images of a tag that have the same platform as the given image.
func (t *tag) imagesLike(image *lineage) []*manifest {
	return slices.DeleteFunc(slices.Clone(t.images), func(m *manifest) bool { return m.lineage.platform != image.platform })
}
