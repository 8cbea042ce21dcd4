package db

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// AddToCatalog makes sure that a repository is in the catalog after a manifest was added to it.
//
// AddToCatalog is safe against a concurrent RemoveIfEmpty. RemoveIfEmpty appends a fence (a
// timestamp marker) to the list of manifests, checks that the list is empty, and drops the catalog
// entry with the fence's timestamp. Either RemoveIfEmpty sees the manifest, or AddToCatalog sees
// the fence and appends a newer entry.
func (db *DB) AddToCatalog(ctx context.Context, repository string) error {
	var manifests, catalog *store.List
	err := Concurrently(
		func() (err error) { manifests, err = db.records.List(ctx, ManifestsList(repository)); return err },
		func() (err error) { catalog, err = db.records.List(ctx, CatalogList); return err },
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
	return db.records.Append(ctx, CatalogList, format.Add(repository, db.records.Now()))
}

// RemoveIfEmpty removes a repository that has neither manifests nor tags from the catalog. It is
// safe against a concurrent push, as the comment of AddToCatalog explains.
func (db *DB) RemoveIfEmpty(ctx context.Context, repository string) error {
	if empty, err := db.isEmpty(ctx, repository); err != nil || !empty {
		return err
	}
	// Read the catalog only to advance the logical clock past the timestamps of its entries. The
	// fence below then gets a timestamp that is newer than the repository's catalog entry. This is
	// needed because the removal of that entry uses the fence's timestamp.
	if _, err := db.records.List(ctx, CatalogList); err != nil {
		return err
	}
	fence := format.ListEntry{Type: format.ListFence, Timestamp: db.records.Now()}
	if err := db.records.Append(ctx, ManifestsList(repository), fence); err != nil {
		return err
	}
	if empty, err := db.isEmpty(ctx, repository); err != nil || !empty {
		return err
	}
	return db.records.Append(ctx, CatalogList, format.Drop(repository, fence.Timestamp))
}

func (db *DB) isEmpty(ctx context.Context, repository string) (bool, error) {
	manifests, tags, err := db.Lists(ctx, repository)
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
