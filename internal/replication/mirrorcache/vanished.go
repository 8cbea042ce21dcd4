package mirrorcache

import (
	"context"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/withdrawn"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Anybody can publish and delete tags, so the vanished images that are evicted last may fill only
// one in protectedShare bytes of Options.Space.
const protectedShare = 4

// Protection says how a vanished image is kept from eviction. It is "" if it is not.
type Protection string

// The values of Protection appear in JSON.
const (
	Listed      Protection = "listed"       // it is in Options.Listed
	EvictedLast Protection = "evicted-last" // Options.Keep spares it too
)

// Protections returns the protection of each vanished tag, which is named with its digest.
func (c *Cache) Protections(ctx context.Context) (map[images.ImageRef]Protection, error) {
	if c == nil {
		return nil, nil
	}
	e := &eviction{Cache: c}
	v, err := readVanished(ctx, e)
	if err != nil {
		return nil, err
	}
	if e.list, err = c.records.List(ctx, db.MirroredList); err != nil {
		return nil, err
	}
	err = v.choose(ctx)
	return v.protections, err
}

// vanished decides which images one eviction puts last.
type vanished struct {
	e     *eviction
	marks *withdrawn.List

	// These fields are nil until choose has run. Most evictions meet no marked repository.
	protections map[images.ImageRef]Protection
	manifests   map[string]bool // the protected manifests, by their names in db.MirroredList

	postponed []format.ListEntry
}

func readVanished(ctx context.Context, e *eviction) (*vanished, error) {
	marks, err := withdrawn.Read(ctx, e.store, true)
	return &vanished{e: e, marks: marks}, err
}

// considerOrPostpone is like eviction.consider, but only remembers a protected manifest.
func (v *vanished) considerOrPostpone(ctx context.Context, entry *format.ListEntry, t *db.QuotaItem) error {
	if v.manifests == nil && v.marks.HasAnyIn(t.Repository) {
		if err := v.choose(ctx); err != nil {
			return err
		}
	}
	if !v.manifests[entry.Name] {
		return v.e.consider(ctx, entry, t)
	}
	v.postponed = append(v.postponed, *entry)
	return nil
}

// considerPostponed evicts protected images until the eviction has freed enough.
func (v *vanished) considerPostponed(ctx context.Context) error {
	for i := 0; i < len(v.postponed) && v.e.freed < v.e.bytes; i++ {
		t, _, _ := db.ParseItem(v.postponed[i].Name)
		if err := v.e.consider(ctx, &v.postponed[i], &t); err != nil {
			return err
		}
	}
	return nil
}

// choose protects the images with the oldest marks, and skips those that exceed the limits.
func (v *vanished) choose(ctx context.Context) error {
	marks, err := v.marks.Current(ctx)
	if err != nil {
		return err
	}
	v.protections = make(map[images.ImageRef]Protection)
	v.manifests = make(map[string]bool)
	counted := Sizes{} // the protected manifests and blobs
	var count, bytes int64
	for _, mark := range marks {
		image := mark.Image
		if mark.IsRemoved {
			continue
		}
		listed, err := v.e.listedIn(ctx, image.Repository)
		if skipDamaged(err) != nil {
			return err
		}
		isCounted := v.manifests[manifestEntry(image.Repository, image.Digest)] // Another tag has it too.
		switch {
		case slices.Contains(listed, image.Digest):
			v.protections[image] = Listed
			continue
		case isCounted:
			v.protections[image] = EvictedLast
			continue
		case count == withdrawn.MaxProtected:
			continue
		}
		parts, err := v.e.parts(ctx, image.Repository, image.Digest)
		if kv.IsDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		content := Sizes{}
		v.e.addParts(content, image.Repository, parts)
		size := content.without(counted)
		if space := v.e.limits.Space; space > 0 && bytes+size > space/protectedShare {
			continue
		}
		count++
		bytes += size
		maps.Copy(counted, content)
		for _, p := range parts {
			v.manifests[manifestEntry(image.Repository, p.digest)] = true
		}
		v.protections[image] = EvictedLast
	}
	return nil
}

func manifestEntry(repository string, d digest.Digest) string {
	item := db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: d}
	return item.Entry()
}
