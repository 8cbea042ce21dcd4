package search

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Base describes a stored image that another image extends. Its repository, digest, and tag are
// those of its first copy.
type Base struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`        // of one platform's image
	Tag        string        `json:"tag,omitempty"` // a tag that still leads to the base
	Layers     int           `json:"layers"`
	// A tag in this repository that has moved on from the base. It is set only for a warning.
	LostTag string `json:"lost_tag,omitempty"`
	// The copies that the user may pull. Those whose tag has moved on come first, then the oldest.
	Copies    []BaseCopy `json:"copies"`
	MovedTags []MovedTag `json:"moved_tags,omitempty"` // of all copies
}

// BaseCopy describes one manifest of a base.
type BaseCopy struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`          // of one platform's image
	Index      digest.Digest `json:"index,omitempty"` // the newest index that lists the image
	Tags       []string      `json:"tags,omitempty"`  // the tags that lead to the image, the most specific first
}

// MovedTag describes a tag that has named a base, and now leads to an image with other layers,
// unless the shown image already has those instead of the base's.
type MovedTag struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	From       digest.Digest `json:"from"` // the base
	To         digest.Digest `json:"to"`   // the tag's current image for the same platform
	// False for a remark: the tag is latest, and the base still has another tag in the repository.
	Warning bool `json:"warning"`
}

// recheckInterval is how long the search index may miss changes that no query has waited for: a
// base that was pushed after the images that are built on it, or a blob that a cache has fetched.
const recheckInterval = time.Minute

// Bases returns the bases of an image with the given configuration, the nearest first. It considers
// only the repositories for which visible returns true. If isComplete is false, the search index
// could not be updated within the wait, and bases may be missing.
//
// Every page of an image needs its bases, so Bases waits for an update only if the search index
// lacks the image, or if a base's repository has changed.
func (x *Index) Bases(ctx context.Context, image images.ImageRef, config *v1.Image, visible func(repository string) bool, wait time.Duration) (_ []Base, isComplete bool) {
	own := lineageOf(config)
	if own.top == 0 || max(len(own.layers), len(own.steps)) < 2 {
		return nil, true
	}
	if bases, isComplete := x.indexedBases(ctx, image, &own, visible); isComplete {
		return bases, true
	}
	done, _ := x.requestUpdate()
	select {
	case <-done:
	case <-time.After(wait):
	case <-ctx.Done():
	}
	return x.indexedBases(ctx, image, &own, visible)
}

// indexedBases is like Bases, but never waits.
func (x *Index) indexedBases(ctx context.Context, image images.ImageRef, own *lineage, visible func(string) bool) (_ []Base, isComplete bool) {
	shown, repositories := x.repositoriesWith(image)
	if shown == nil {
		return nil, false
	}
	if !shown.retry { // The caller may have read only a part of a malformed configuration.
		own = &shown.lineage
	}
	related := relativesOf(repositories, visible, own)
	ancestors := related.ancestors(own)
	changed := x.changedRepositories(ctx, ancestors)
	ancestors = slices.DeleteFunc(ancestors, func(f found) bool { return changed[f.repository.name] })
	return describeBases(related.withoutEarlierBuilds(ancestors, own, shown.config), own), len(changed) == 0
}

// Outdated returns those of a repository's images for which Bases would have a warning. It does not
// wait for the search index.
func (x *Index) Outdated(name string, digests []digest.Digest, visible func(repository string) bool) (outdated []digest.Digest) {
	var list []*manifest
	var lineages []*lineage
	var repositories []*repository
	for _, d := range digests {
		if m, all := x.repositoriesWith(images.ImageRef{Repository: name, Digest: d}); m != nil {
			list = append(list, m)
			lineages = append(lineages, &m.lineage)
			repositories = all
		}
	}
	related := relativesOf(repositories, visible, lineages...)
	for _, m := range list {
		own := &m.lineage
		bases := describeBases(related.withoutEarlierBuilds(related.ancestors(own), own, m.config), own)
		if slices.ContainsFunc(bases, func(b Base) bool { return b.LostTag != "" }) {
			outdated = append(outdated, m.digest)
		}
	}
	return outdated
}

// repositoriesWith returns an image and all indexed repositories, or nil if the search index is
// still being built or lacks the image. It starts an update if the last one is old.
func (x *Index) repositoriesWith(image images.ImageRef) (*manifest, []*repository) {
	x.mu.Lock()
	defer x.mu.Unlock()
	own, isIndexed := x.repositories[image.Repository]
	if !isIndexed || !x.isFilled {
		return nil, nil
	}
	all := make([]*repository, 0, len(x.repositories))
	for _, e := range x.repositories {
		all = append(all, e.repository)
	}
	if x.running == nil && x.now().Sub(x.endedAt) > recheckInterval {
		x.next = make(chan struct{})
		x.startUpdate()
	}
	return own.find(image.Digest), all
}

// changedRepositories returns the repositories of the images that have changed in the storage.
func (x *Index) changedRepositories(ctx context.Context, list []found) map[string]bool {
	var names []string
	indexed := make(map[string]string)
	for _, f := range list {
		if _, isListed := indexed[f.repository.name]; !isListed {
			indexed[f.repository.name] = f.repository.fingerprint
			names = append(names, f.repository.name)
		}
	}
	// Damage in a base's repository must not break the pages of other images. The update logs it.
	current, err := x.changes.Fingerprints(ctx, names)
	changed := make(map[string]bool)
	for i, name := range names {
		if err != nil || current[i].Fingerprint != indexed[name] {
			changed[name] = true
		}
	}
	return changed
}

// relatives holds images by lineage.top.
type relatives map[uint64][]found

// relativesOf finds the visible images whose layers are a prefix of those of one of the given
// images, except for build caches. One pass serves a whole page of images.
func relativesOf(repositories []*repository, visible func(string) bool, of ...*lineage) relatives {
	related := make(relatives)
	var filter [1 << 12]bool // spares most images the lookup in the map
	for _, l := range of {
		for _, hash := range l.layers {
			related[hash] = nil
			filter[hash%uint64(len(filter))] = true
		}
	}
	for _, r := range repositories {
		for i := range r.manifests {
			f := found{repository: r, manifest: &r.manifests[i]}
			top := f.manifest.lineage.top
			if !filter[top%uint64(len(filter))] {
				continue
			}
			if list, isWanted := related[top]; isWanted && visible(r.name) && !f.isBuildCache() {
				related[top] = append(list, f)
			}
		}
	}
	return related
}

// lineages yields those of the images with the given lineage.top.
func (related relatives) lineages(top uint64) iter.Seq[*lineage] {
	return func(yield func(*lineage) bool) {
		for _, f := range related[top] {
			if !yield(&f.manifest.lineage) {
				return
			}
		}
	}
}

// ancestors returns the images that own is built on.
func (related relatives) ancestors(own *lineage) (list []found) {
	for _, hash := range own.layers {
		for _, f := range related[hash] {
			if own.isBuiltOn(&f.manifest.lineage, related.lineages(hash)) {
				list = append(list, f)
			}
		}
	}
	return list
}

// withoutEarlierBuilds removes from an image's ancestors the earlier builds of any of its copies.
func (related relatives) withoutEarlierBuilds(ancestors []found, own *lineage, config digestKey) []found {
	for _, same := range related[own.top] {
		if same.manifest.config == config {
			ancestors = slices.DeleteFunc(ancestors, func(f found) bool { return same.hasEarlierBuild(f.manifest.config) })
		}
	}
	return ancestors
}

// nearerFirst orders the ancestors of one image.
func nearerFirst(a, b found) int {
	x, y := &a.manifest.lineage, &b.manifest.lineage
	return cmp.Or(cmp.Compare(len(y.layers), len(x.layers)), cmp.Compare(len(y.steps), len(x.steps)))
}

// describeBases returns one Base for all copies of each ancestor.
func describeBases(ancestors []found, shown *lineage) (bases []Base) {
	copies := describeCopies(ancestors, shown)
	slices.SortFunc(copies, func(a, b describedCopy) int {
		return cmp.Or(
			nearerFirst(a.found, b.found), cmp.Compare(b.urgency(), a.urgency()), cmp.Compare(a.manifest.pushed, b.manifest.pushed),
			strings.Compare(a.Repository, b.Repository), cmp.Compare(a.Digest, b.Digest),
		)
	})
	rows := make(map[digestKey]int)
	for _, c := range copies {
		row, exists := rows[c.manifest.config]
		if !exists {
			row = len(bases)
			rows[c.manifest.config] = row
			bases = append(bases, c.newBase())
		}
		bases[row].add(c)
	}
	return bases
}

type describedCopy struct {
	found
	BaseCopy
	moved []MovedTag // the most specific first
}

func (f found) baseCopy() BaseCopy {
	m := f.manifest
	c := BaseCopy{Repository: f.repository.name, Digest: m.digest}
	if len(m.parents) > 0 {
		c.Index = slices.MaxFunc(m.parents, func(a, b *manifest) int { return cmp.Compare(a.pushed, b.pushed) }).digest
	}
	for _, t := range m.allTags() {
		if !t.isCache() && images.AttachedTo(t.name) == "" {
			c.Tags = append(c.Tags, t.name)
		}
	}
	slices.SortFunc(c.Tags, moreSpecificFirst)
	c.Tags = slices.Compact(c.Tags)
	return c
}

func describeCopies(ancestors []found, shown *lineage) []describedCopy {
	copies := make([]describedCopy, len(ancestors))
	for i, f := range ancestors {
		copies[i] = describeCopy(f, shown)
	}
	excuseLatest(copies)
	return copies
}

func describeCopy(f found, shown *lineage) describedCopy {
	r, m := f.repository, f.manifest
	c := describedCopy{found: f, BaseCopy: f.baseCopy()}
	for _, t := range r.movingTags[m.config] {
		if now := t.movedTo(&m.lineage, shown); now != nil && !t.isCache() {
			c.moved = append(c.moved, MovedTag{Repository: r.name, Tag: t.name, From: m.digest, To: now.digest, Warning: true})
		}
	}
	slices.SortFunc(c.moved, func(a, b MovedTag) int { return moreSpecificFirst(a.Tag, b.Tag) })
	return c
}

// excuseLatest turns a moved "latest" into a remark if the base still has a tag in that repository,
// because "latest" has then usually moved to the next major version.
func excuseLatest(copies []describedCopy) {
	type image struct {
		repository string
		config     digestKey
	}
	isTagged := make(map[image]bool)
	for _, c := range copies {
		if len(c.Tags) > 0 {
			isTagged[image{c.Repository, c.manifest.config}] = true
		}
	}
	for _, c := range copies {
		for i, t := range c.moved {
			c.moved[i].Warning = t.Tag != "latest" || !isTagged[image{c.Repository, c.manifest.config}]
		}
	}
}

// urgency is 2 for a copy with a warning, 1 for a copy with only a remark, and otherwise 0.
func (c describedCopy) urgency() int {
	if len(c.moved) > 0 && c.moved[0].Warning {
		return 2
	}
	return min(len(c.moved), 1)
}

func (c describedCopy) newBase() Base {
	b := Base{Repository: c.Repository, Digest: c.Digest, Layers: len(c.manifest.lineage.layers)}
	if len(c.Tags) > 0 {
		b.Tag = c.Tags[0]
	}
	if len(c.moved) > 0 && c.moved[0].Warning {
		b.LostTag = c.moved[0].Tag
	}
	return b
}

func (b *Base) add(c describedCopy) {
	b.Copies = append(b.Copies, c.BaseCopy)
	for _, t := range c.moved {
		// Two copies in one repository have the same moved tags.
		if !slices.ContainsFunc(b.MovedTags, func(other MovedTag) bool { return other.Repository == t.Repository && other.Tag == t.Tag }) {
			b.MovedTags = append(b.MovedTags, t)
		}
	}
}

// moreSpecificFirst puts longer tags first, and "latest" last.
func moreSpecificFirst(a, b string) int {
	length := func(tag string) int {
		if tag == "latest" {
			return 0
		}
		return len(tag)
	}
	return cmp.Or(cmp.Compare(length(b), length(a)), strings.Compare(a, b))
}
