package elliptics

import (
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// routeTable holds the consistent-hashing ring of each group, which maps ids to the backends that
// own them. It is immutable and replaced as a whole, so that lookups take no lock.
type routeTable struct {
	remotes int                // number of connected remotes
	groups  map[uint32][]route // the ring of each group, sorted by id
	shards  map[uint32][]int32 // each group's settings for the number of shards per tag; its nodes may disagree
}

// route is a position on the ring of a group, and its owner.
type route struct {
	id wire.ID
	owner
}

// owner identifies the backend, and its node, that owns a position on the ring.
type owner struct {
	remote  *remote
	backend uint32
}

// name returns the address of the owner's node, or "" for the zero owner.
func (o owner) name() string {
	if o.remote == nil {
		return ""
	}
	return o.remote.name.String()
}

// newRouteTable builds a table from the backends of the remotes. If several backends in a group
// announce the same id, the first of them owns the id.
func newRouteTable(remotes []*remote) *routeTable {
	t := &routeTable{remotes: len(remotes), groups: make(map[uint32][]route), shards: make(map[uint32][]int32)}
	for _, r := range remotes {
		for _, backend := range slices.Sorted(maps.Keys(r.backends)) {
			b := r.backends[backend]
			if n := r.handshake.IndexShards; !slices.Contains(t.shards[b.Group], n) {
				t.shards[b.Group] = append(t.shards[b.Group], n)
			}
			for _, id := range b.IDs {
				t.groups[b.Group] = append(t.groups[b.Group], route{id, owner{r, backend}})
			}
		}
	}
	for g, list := range t.groups {
		sort.SliceStable(list, func(i, j int) bool { return list[i].id.Compare(list[j].id) < 0 })
		unique := list[:0]
		for i, e := range list {
			if i == 0 || e.id != list[i-1].id {
				unique = append(unique, e)
			}
		}
		t.groups[g] = unique
	}
	return t
}

// owner returns the entry of the group's ring that owns id, which is the nearest entry at or before
// id. If id precedes all entries, the ring wraps around, and the last entry owns it. owner returns
// false if the group has no entries.
func (t *routeTable) owner(group uint32, id wire.ID) (route, bool) {
	list := t.groups[group]
	if len(list) == 0 {
		return route{}, false
	}
	i := sort.Search(len(list), func(i int) bool { return list[i].id.Compare(id) > 0 })
	if i == 0 {
		i = len(list)
	}
	return list[i-1], true
}

// noRoute returns ErrNoRoute with its cause: no node is connected, or only nodes of other groups
// are.
func (t *routeTable) noRoute() error {
	switch {
	case t.remotes == 0:
		return fmt.Errorf("%w: no node is connected", wire.ErrNoRoute)
	case len(t.groups) == 0:
		return fmt.Errorf("%w: the connected nodes have no backends", wire.ErrNoRoute)
	}
	groups := slices.Sorted(maps.Keys(t.groups))
	return fmt.Errorf("%w: the connected nodes have groups %v", wire.ErrNoRoute, groups)
}

// Routes is an immutable snapshot of the client's routing table for one group. It maps keys to the
// backends that own them.
type Routes struct {
	group uint32
	table *routeTable
}

// Place is a position of a backend on the ring of its group. The backend owns the keys from ID up
// to the ID of the next Place.
type Place struct {
	ID      Key
	Backend BackendRef
}

// Routes returns the current routes of a group, for connected nodes only.
func (c *Client) Routes(group uint32) Routes { return Routes{group, c.routes.Load()} }

// Is reports whether r and other are the same snapshot, which means that no route has changed
// between them. It returns false for the zero Routes.
func (r Routes) Is(other Routes) bool { return r.table != nil && r == other }

// Places lists the positions on the ring, ordered by id.
func (r Routes) Places() []Place {
	if r.table == nil {
		return nil
	}
	list := make([]Place, 0, len(r.table.groups[r.group]))
	for _, e := range r.table.groups[r.group] {
		list = append(list, Place{e.id, e.ref(r.group)})
	}
	return list
}

// Owner returns the backend that owns a key, or false if the group has no backend.
func (r Routes) Owner(key Key) (BackendRef, bool) {
	if r.table == nil {
		return BackendRef{}, false
	}
	e, ok := r.table.owner(r.group, key)
	if !ok {
		return BackendRef{}, false
	}
	return e.ref(r.group), true
}

func (o owner) ref(group uint32) BackendRef {
	return BackendRef{Group: group, Remote: o.remote.name.String(), Backend: o.backend}
}

// CheckTimeout returns Config.CheckTimeout, which is the interval at which the client refreshes its
// routes. Callers can use it to estimate how long other clients with the same setting may take to
// notice a route change.
func (c *Client) CheckTimeout() time.Duration { return c.cfg.CheckTimeout }
