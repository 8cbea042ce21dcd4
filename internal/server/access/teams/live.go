package teams

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// liveIDs tracks which entries are listed and not revoked.
type liveIDs struct {
	sorted  []string
	entries store.ListVersion
	revoked uint64 // a checksum, because an empty list has a new version after each read
}

// update returns the sorted IDs of the entries that are not revoked, in a slice that never changes.
// While the revocations stay the same, it examines only the entries that have changed.
func (l *liveIDs) update(entries, revoked *store.List) []string {
	changed, isKnown := entries.ChangedSince(l.entries)
	if !isKnown || revoked.Checksum() != l.revoked {
		all, _ := entries.Names("", entries.Len())
		l.sorted = slices.DeleteFunc(all, revoked.Has)
	} else if len(changed) > 0 {
		l.sorted = slices.Clone(l.sorted)
	}
	l.entries = entries.Version()
	l.revoked = revoked.Checksum()
	for _, id := range changed {
		i, wasLive := slices.BinarySearch(l.sorted, id)
		switch isLive := entries.Has(id) && !revoked.Has(id); {
		case isLive && !wasLive:
			l.sorted = slices.Insert(l.sorted, i, id)
		case wasLive && !isLive:
			l.sorted = slices.Delete(l.sorted, i, i+1)
		}
	}
	return l.sorted
}
