package mirror

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// proxyMarked is the entry of db.PrivateList which says that a proxy has marked the repositories
// that it had cached before there were marks. It is not a valid repository name.
const proxyMarked = "*"

// marks holds the stored names of the repositories whose cached content may be private.
type marks struct {
	images *images.Store
	recent snapshot[*store.List]
	census *census
}

func newMarks(store *images.Store) *marks { return &marks{images: store, census: newCensus(store)} }

// current returns the marks of a few seconds ago, or nil if they could never be read.
func (k *marks) current(ctx context.Context) *store.List {
	return k.recent.get(ctx, func(ctx context.Context, old *store.List) *store.List {
		list, err := k.images.Records().List(ctx, db.PrivateList)
		if err != nil {
			return old
		}
		return list
	})
}

// mayHave reports whether a repository is marked, or its mark may be unreadable.
func (k *marks) mayHave(ctx context.Context, name string) bool {
	list := k.current(ctx)
	return list == nil || list.Damaged() || list.Has(name)
}

// mayHaveUnlessPushed is like mayHave, for a repository that belongs to no upstream. If its mark
// may be unreadable, it counts as marked only if it holds cached images.
func (k *marks) mayHaveUnlessPushed(ctx context.Context, name string) bool {
	return k.mayHave(ctx, name) && (k.has(ctx, name) || k.census.mayHaveCached(ctx, name))
}

// checkKnown fails if a repository may count as marked only because the storage is failing.
func (k *marks) checkKnown(ctx context.Context, name string) error {
	if k.has(ctx, name) {
		return nil
	}
	_, err := k.census.holdings(ctx, name)
	return err
}

// has reports whether a repository is known to be marked.
func (k *marks) has(ctx context.Context, name string) bool {
	list := k.current(ctx)
	return list != nil && list.Has(name)
}

// add marks repositories, in the given order.
func (k *marks) add(ctx context.Context, names ...string) error {
	var entries []format.ListEntry
	for _, name := range names {
		if !k.has(ctx, name) {
			entries = append(entries, format.Add(name, k.images.Records().Now()))
		}
	}
	return k.change(ctx, entries)
}

// remove clears a repository's mark, unless another registry has just renewed it.
func (k *marks) remove(ctx context.Context, name string) error {
	list := k.current(ctx)
	if list == nil || !list.Has(name) {
		return nil
	}
	mark, _ := list.Get(name)
	return k.change(ctx, []format.ListEntry{format.Drop(name, mark.Timestamp)})
}

func (k *marks) change(ctx context.Context, entries []format.ListEntry) error {
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := k.images.Records().Append(ctx, db.PrivateList, batch...); err != nil {
			return err
		}
		k.recent.forget()
	}
	return nil
}
