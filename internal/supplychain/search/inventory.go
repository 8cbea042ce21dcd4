package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxUnindexed limits the cache of the manifests that an inventory adds to the search index.
const maxUnindexed = 100_000

// inventory holds the live and the restorable manifests of a repository. The search index lacks the
// latter, because their erasure changes no list.
type inventory struct {
	name         string
	indexed      *repository
	manifests    []*manifest // sorted by digest
	isDeleted    map[digest.Digest]bool
	isIncomplete bool
}

// inventories returns the visible repositories, including removed ones, sorted by name. It also
// looks for the manifest d where no list names it any longer.
func (x *Index) inventories(ctx context.Context, catalog *store.List, d digest.Digest, visible func(string) bool) (all []*inventory, _ error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	var names []string
	for e := range catalog.WithTombstones() {
		if visible(e.Name) {
			names = append(names, e.Name)
		}
	}
	slices.Sort(names)
	limited, cancel := context.WithTimeout(ctx, x.opt.Wait/2)
	defer cancel()
	for batch := range slices.Chunk(names, listBatch) {
		lists, err := x.changes.Lists(limited, batch)
		for i, name := range batch {
			in := &inventory{name: name, indexed: v.repository(name), isDeleted: make(map[digest.Digest]bool)}
			isPending := in.indexed.fingerprint == "" && catalog.Has(name)
			in.isIncomplete = err != nil || isPending
			if !in.isIncomplete {
				manifests, tags := lists[i][0], lists[i][1]
				in.isIncomplete = x.fill(limited, in, manifests, d) != nil || manifests.Damaged() || tags.Damaged()
			}
			all = append(all, in)
		}
	}
	return all, nil
}

// fill takes the live manifests from the search index, and reads the others. An unreadable manifest
// hides no other.
func (x *Index) fill(ctx context.Context, in *inventory, list *store.List, wanted digest.Digest) (failure error) {
	// A running image stays restorable after the list has forgotten its deletion.
	others := map[digest.Digest]bool{wanted: true}
	for d := range in.indexed.deleted {
		others[d] = true
	}
	for e := range list.WithTombstones() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue // Only a later version can read the entry.
		}
		if m := in.indexed.find(d); m != nil && !e.Dropped() {
			in.manifests = append(in.manifests, m)
			delete(others, d)
		} else {
			others[d] = true
		}
	}
	digests := slices.Collect(maps.Keys(others))
	keys := make([]string, len(digests))
	for i, d := range digests {
		keys[i] = db.ManifestKey(in.name, d)
	}
	err := x.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		if db.Damaged(rec) { // It may be the image that the caller looks for.
			failure = fmt.Errorf("manifest %s: %w", digests[i], kv.ErrCorrupt)
		}
		if !db.Visible(rec) && !db.Restorable(rec) {
			return nil
		}
		m, err := x.readUnindexed(ctx, in.name, digests[i])
		if err == nil {
			in.manifests = append(in.manifests, m)
			in.isDeleted[m.digest] = db.Restorable(rec)
		} else if !errors.Is(err, images.ErrManifestUnknown) {
			failure = err
		}
		return ctx.Err()
	})
	slices.SortFunc(in.manifests, func(a, b *manifest) int { return cmp.Compare(a.digest, b.digest) })
	return cmp.Or(err, failure)
}

func (x *Index) readUnindexed(ctx context.Context, repository string, d digest.Digest) (*manifest, error) {
	key := images.ImageRef{Repository: repository, Digest: d}
	if m, isKnown := x.unindexed.Get(key); isKnown {
		return m, nil
	}
	stored, err := x.images.ManifestEvenIfDeleted(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	doc := stored.Document()
	m := &manifest{digest: d, content: contentOf(doc)}
	if m.isImage {
		m.layers = layerKeys(doc)
		blob, err := x.images.BlobEvenIfDeleted(ctx, repository, doc.Config.Digest)
		if err == nil {
			m.lineage, err = readLineage(ctx, blob)
		}
		if isMissing(err) || errors.Is(err, images.ErrBucketUnavailable) {
			m.retry = true
			return m, nil
		}
		if err != nil {
			return nil, err
		}
	}
	x.unindexed.Put(key, m, 1)
	return m, nil
}

// manifest returns nil if the repository lacks the manifest.
func (in *inventory) manifest(d digest.Digest) *manifest {
	i, exists := slices.BinarySearchFunc(in.manifests, d, func(m *manifest, d digest.Digest) int { return cmp.Compare(m.digest, d) })
	if !exists {
		return nil
	}
	return in.manifests[i]
}

// parents returns the indexes that list each manifest.
func (in *inventory) parents() map[digest.Digest][]*manifest {
	parents := make(map[digest.Digest][]*manifest)
	for _, m := range in.manifests {
		for _, c := range m.children {
			parents[c.digest] = append(parents[c.digest], m)
		}
	}
	return parents
}
