package images

import (
	"context"
	"math"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Orphans returns the manifests of a repository that belong only to deleted images: the children of
// a deleted index, and the attachments of a deleted image. These manifests exist until the image
// can no longer be restored, but size measurements treat them as deleted.
func (s *Store) Orphans(ctx context.Context, repository string) (map[digest.Digest]bool, error) {
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return nil, err
	}
	return s.findOrphans(ctx, repository, manifests, tags, math.MaxInt)
}

// findOrphans returns the manifests that belong only to deleted images. It makes a breadth-first
// search through children and attachments, starting from up to limit deleted manifests. A manifest
// with several parents is an orphan only if none of them keeps it, so it is examined again whenever
// another parent turns out to be deleted or orphaned.
func (s *Store) findOrphans(ctx context.Context, repository string, manifests, tags *store.List, limit int) (map[digest.Digest]bool, error) {
	queue, erased, err := s.recentlyDeleted(ctx, repository, manifests, limit)
	if err != nil {
		return nil, err
	}
	formerChildren, err := s.childrenOfErased(ctx, repository, manifests, erased, limit)
	if err != nil {
		return nil, err
	}
	orphans := make(map[digest.Digest]bool)
	for ; len(queue) > 0; queue = queue[1:] {
		dependents, err := s.Dependents(ctx, repository, queue[0], tags)
		if err != nil {
			return nil, err
		}
		for _, d := range append(dependents, formerChildren[queue[0]]...) {
			if orphans[d] || !manifests.Has(db.PackDigest(d)) {
				continue
			}
			rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
			if err != nil {
				return nil, err
			}
			if !db.Visible(rec) {
				continue
			}
			h, err := s.Holds(ctx, HoldQuery{Repository: repository, Digest: d, Record: rec, IgnoredManifests: orphans})
			if err != nil {
				return nil, err
			}
			if h.Orphaned {
				orphans[d] = true
				queue = append(queue, d)
			}
		}
	}
	return orphans, nil
}

// recentlyDeleted returns the deleted manifests whose children or attachments may still exist as
// orphans. It examines only the most recently deleted manifests, up to limit.
//
// The result recent includes manifests whose content garbage collection has already erased, because
// an orphan can outlive that erasure by up to two grace periods. These manifests are also listed in
// erased.
func (s *Store) recentlyDeleted(ctx context.Context, repository string, manifests *store.List, limit int) (recent, erased []digest.Digest, err error) {
	var dropped []digest.Digest
	for e := range manifests.ByAge() {
		if !e.Dropped() || len(dropped) == limit {
			continue
		}
		if d, err := db.UnpackDigest(e.Name); err == nil {
			dropped = append(dropped, d)
		}
	}
	keys := make([]string, len(dropped))
	for i, d := range dropped {
		keys[i] = db.ManifestKey(repository, d)
	}
	err = s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		switch {
		case db.Restorable(rec):
			recent = append(recent, dropped[i])
		case rec != nil && rec.State == format.StateTombstone && s.opt.Now().Sub(rec.Mtime.Time()) < 3*s.opt.Grace:
			recent = append(recent, dropped[i])
			erased = append(erased, dropped[i])
		}
		return nil
	})
	return recent, erased, err
}

// childrenOfErased returns the children of each deleted index in erased. The content of these
// indexes is gone and cannot be parsed. The function therefore examines up to limit manifests of
// the repository, and takes a manifest as a child if its back-references name one of the indexes.
func (s *Store) childrenOfErased(
	ctx context.Context, repository string, manifests *store.List, erased []digest.Digest, limit int,
) (map[digest.Digest][]digest.Digest, error) {
	if len(erased) == 0 {
		return nil, nil
	}
	children := make(map[digest.Digest][]digest.Digest, len(erased))
	for _, d := range erased {
		children[d] = nil
	}
	page, _ := manifests.Names("", min(limit, manifests.Len()))
	for _, name := range page {
		d, err := db.UnpackDigest(name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		parents, err := s.ManifestBackrefs(ctx, repository, d)
		if err != nil {
			return nil, err
		}
		for _, parent := range parents {
			if list, ok := children[parent]; ok {
				children[parent] = append(list, d)
			}
		}
	}
	return children, nil
}

// Dependents lists the children and the attachments of a manifest that is deleted, or that belongs
// only to deleted images. tags is the repository's tag list.
func (s *Store) Dependents(ctx context.Context, repository string, d digest.Digest, tags *store.List) (list []digest.Digest, err error) {
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return nil, err
	}
	if rec == nil {
		return nil, nil
	}
	if db.Visible(rec) || db.Restorable(rec) {
		doc, err := s.db.Document(ctx, d, rec)
		if err != nil && !IsLost(err) {
			return nil, err
		}
		if err == nil {
			for _, child := range doc.Manifests {
				list = append(list, child.Digest)
			}
		}
	}
	referrers, err := s.records.List(ctx, db.ReferrersList(repository, d))
	if err != nil {
		return nil, err
	}
	for e := range referrers.All() {
		if referrer, err := db.UnpackDigest(e.Name); err == nil {
			list = append(list, referrer)
		}
	}
	for _, name := range AttachedTags(d) {
		if _, everSet := tags.Get(name); !everSet {
			continue
		}
		t, err := s.db.ReadTag(ctx, repository, name)
		if err != nil {
			return nil, err
		}
		for _, state := range append(t.History, t.TagChange) {
			if state.Digest != "" {
				list = append(list, state.Digest)
			}
		}
	}
	return list, nil
}
