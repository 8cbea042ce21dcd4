package node

import (
	"slices"
	"sort"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// ring maps keys to the backends of each group by consistent hashing. It is immutable; a change of
// backends creates a new ring.
type ring struct {
	groups map[uint32][]ringEntry
}

// ringEntry is one position of a backend on the ring of its group.
type ringEntry struct {
	id      wire.ID
	backend *backend
}

// newRing builds the ring of the enabled backends. If two backends of a group claim the same
// position on the ring, the first backend gets that position.
func newRing(backends []*backend) *ring {
	r := &ring{groups: make(map[uint32][]ringEntry)}
	for _, b := range backends {
		for _, id := range b.announced() {
			entries := r.groups[b.group]
			i, found := slices.BinarySearchFunc(entries, id, func(p ringEntry, id wire.ID) int { return p.id.Compare(id) })
			if !found {
				r.groups[b.group] = slices.Insert(entries, i, ringEntry{id: id, backend: b})
			}
		}
	}
	return r
}

// owner returns the backend that owns key, which is the backend with the nearest ring ID at or
// below key. A key below all ring IDs wraps around to the highest one. owner returns nil for an
// unknown group.
func (r *ring) owner(group uint32, key *wire.ID) *backend {
	entries := r.groups[group]
	if len(entries) == 0 {
		return nil
	}
	i := sort.Search(len(entries), func(i int) bool { return entries[i].id.Compare(*key) > 0 })
	if i == 0 {
		i = len(entries)
	}
	return entries[i-1].backend
}

func (n *Node) updateRing() { n.ring.Store(newRing(n.backends)) }

func (n *Node) backend(id uint32) *backend {
	for _, b := range n.backends {
		if b.id == id {
			return b
		}
	}
	return nil
}
