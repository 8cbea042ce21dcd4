package teamlist

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Index reads the entries of one owner at a cost that does not grow with those of the others. It
// is safe for concurrent use.
type Index struct {
	list    List
	records *store.Records

	mu      sync.Mutex
	version store.ListVersion
	byOwner map[string]map[string]Entry // by the entry's name, including revoked entries
}

// NewIndex returns an Index of the list. It does no I/O.
func (l List) NewIndex(records *store.Records) *Index { return &Index{list: l, records: records} }

// Read is like List.Read for one owner.
func (x *Index) Read(ctx context.Context, owner string) ([]Entry, error) {
	view, err := x.list.kind.Read(kv.AsOf(ctx, time.Now()), x.records.List)
	if err != nil {
		return nil, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.update(view.Entries)
	entries := slices.DeleteFunc(slices.Collect(maps.Values(x.byOwner[owner])), func(e Entry) bool { return view.Revoked.Has(e.ID) })
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Or(a.Added.Compare(b.Added), strings.Compare(a.ID, b.ID)) })
	return entries, nil
}

func (x *Index) update(list *store.List) {
	changed, isKnown := list.ChangedSince(x.version)
	x.version = list.Version()
	if !isKnown {
		x.byOwner = make(map[string]map[string]Entry)
		for listed := range list.All() {
			changed = append(changed, listed.Name)
		}
	}
	for _, name := range changed {
		listed, _ := list.Get(name)
		listed.Name = name
		e := Parse(listed)
		if !list.Has(name) {
			delete(x.byOwner[e.Owner], name)
			continue
		}
		if x.byOwner[e.Owner] == nil {
			x.byOwner[e.Owner] = make(map[string]Entry)
		}
		x.byOwner[e.Owner][name] = e
	}
}
