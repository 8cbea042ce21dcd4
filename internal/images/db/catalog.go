package db

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// AddToCatalog makes sure that a repository is in the catalog. The caller must already have added a
// manifest to the repository's list of manifests.
//
// A concurrent RemoveIfEmpty cannot make the repository disappear from the catalog. RemoveIfEmpty
// appends a fence to the list of manifests, and then checks that the list is empty. If it sees the
// new manifest, it stops. If it does not, it drops the catalog entry with the fence's timestamp. In
// that case, AddToCatalog is certain to see the fence, and adds a catalog entry with a newer
// timestamp, which wins.
func (db *DB) AddToCatalog(ctx context.Context, repository string) error {
	var manifests, catalog *store.List
	err := Concurrently(
		func() (err error) {
			manifests, err = db.records.SalvageList(ctx, ManifestsList(repository))
			return err
		},
		func() (err error) { catalog, err = db.records.SalvageList(ctx, CatalogList); return err },
	)
	if err != nil {
		return err
	}
	if manifests.Len() == 0 && !manifests.Damaged() {
		return nil // the manifest has since been deleted, which emptied the repository
	}
	e, ok := catalog.Get(repository)
	if ok && !e.Dropped() && e.Timestamp > manifests.Fence() {
		return nil
	}
	// The repository may have been removed from the catalog, so advance the logical clock past the
	// timestamp of that removal. Otherwise, if a registry with a fast clock had removed the
	// repository, the new entry would be older than the removal, and would have no effect.
	if err := db.records.Observe(max(e.Timestamp, manifests.Fence()), "repository "+repository); err != nil {
		return err
	}
	if err := db.records.Append(ctx, CatalogList, format.Add(repository, db.records.Now())); err != nil {
		return err
	}
	// If a deletion has emptied the repository meanwhile, the new entry has undone its removal.
	return db.RemoveIfEmpty(ctx, repository)
}

// RemoveIfEmpty removes a repository that has neither manifests nor tags from the catalog. It is
// safe against a concurrent push, as the comment of AddToCatalog explains.
func (db *DB) RemoveIfEmpty(ctx context.Context, repository string) error {
	empty, err := db.isEmpty(ctx, repository)
	if err != nil {
		return err
	}
	if !empty {
		return nil
	}
	// The catalog entry is dropped below with the fence's timestamp, so the fence must be newer
	// than that entry. Reading the catalog ensures this, because the read advances the logical
	// clock past the timestamps of all entries.
	if _, err := db.records.SalvageList(ctx, CatalogList); err != nil {
		return err
	}
	fence := format.ListEntry{Type: format.ListFence, Timestamp: db.records.Now()}
	if err := db.records.Append(ctx, ManifestsList(repository), fence); err != nil {
		return err
	}
	empty, err = db.isEmpty(ctx, repository)
	if err != nil {
		return err
	}
	if !empty {
		return nil
	}
	return db.records.Append(ctx, CatalogList, format.Drop(repository, fence.Timestamp))
}

func (db *DB) isEmpty(ctx context.Context, repository string) (bool, error) {
	manifests, tags, err := db.Lists(ctx, repository)
	if errors.Is(err, store.ErrListDamaged) {
		return false, nil
	}
	return err == nil && manifests.Len() == 0 && tags.Len() == 0, err
}

// Lists returns the manifests and the tags of a repository.
func (db *DB) Lists(ctx context.Context, repository string) (manifests, tags *store.List, err error) {
	err = Concurrently(
		func() (err error) { manifests, err = db.records.List(ctx, ManifestsList(repository)); return err },
		func() (err error) { tags, err = db.records.List(ctx, TagsList(repository)); return err },
	)
	return manifests, tags, err
}
