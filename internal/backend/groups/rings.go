package groups

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// member is a disk of a group, with its ids on the ring.
type member struct {
	ids    []wire.ID
	joined format.Timestamp
}

const (
	// maxJoined and maxMembers limit the work of ringHistory. It gives up if more than maxJoined
	// disks have joined since the group was last balanced. In a group of more than maxMembers
	// disks, it tries fewer candidate rings, and so may find no match. If the history stays
	// unknown, any key may be on a missing node, so more reads fail than necessary.
	maxJoined  = 8
	maxMembers = 32
	// creationWindow is how long a process may take to add all nodes of a new group to the topology
	// log. Nodes that were added within this time count as having joined together.
	creationWindow = time.Second
)

// ringHistory returns the rings with which records may have been written since the group was last
// balanced. unknown is true if these rings cannot be determined. Called with p.lock held.
//
// The topology log stores only the fingerprint of each ring, so ringHistory has to guess the rings.
// It builds these candidates:
//
//   - the ring before and after each join;
//   - each of those rings with one disk left out, because that disk may have been unreachable.
//
// Every fingerprint that was logged since the group was last balanced must match a candidate.
// Otherwise the history is unknown.
func (p *placement) ringHistory(v *view, present []wire.ID) (rings [][]wire.ID, unknown bool) {
	balanced := p.log[entryBalanced].Timestamp
	members := p.members(v)
	ring := func(list []*member, without int) (ids []wire.ID) {
		for i, m := range list {
			if i != without {
				ids = append(ids, m.ids...)
			}
		}
		slices.SortFunc(ids, wire.ID.Compare)
		return ids
	}
	known := map[string][]wire.ID{fingerprint(v.ring): v.ring, fingerprint(present): present}
	rings = [][]wire.ID{v.ring}
	before := 0 // the number of disks that had joined when the group was last balanced
	for before < len(members) && members[before].joined <= balanced {
		before++
	}
	if len(members)-before > maxJoined {
		return nil, true
	}
	for n := max(before, 1); n <= len(members); n++ {
		then := ring(members[:n], -1)
		rings = append(rings, then)
		known[fingerprint(then)] = then
		for i := range members[:n] {
			if len(members) > maxMembers {
				break
			}
			if less := ring(members[:n], i); len(less) > 0 {
				known[fingerprint(less)] = less
			}
		}
	}
	for name, e := range p.log {
		wanted, ok := strings.CutPrefix(name, ringPrefix)
		if name == entryChanged {
			wanted, ok = string(e.Value), true
		}
		if !ok || e.Timestamp <= balanced {
			continue
		}
		then := known[wanted]
		if then == nil {
			return nil, true
		}
		rings = append(rings, then)
	}
	return rings, false
}

// joinedTogether reports whether all nodes joined within creationWindow of each other. Such a
// group was created with its current ring, so no registry can be using an earlier ring.
func (p *placement) joinedTogether(v *view) bool {
	list := p.members(v)
	return len(list) < 2 || list[len(list)-1].joined.Time().Sub(list[0].joined.Time()) < creationWindow
}

// members returns the known disks of the group in the order in which they joined.
//
// The log lists ids, but does not say which ids share a disk. A connected disk announces its ids.
// The ids of missing disks can only be grouped by their logged address. That can merge two disks
// into one, because a server may have several disks, or may have had its disk replaced. The mistake
// is safe: a logged ring with only one of the two disks matches none of ringHistory's candidates,
// so the history counts as unknown.
func (p *placement) members(v *view) []*member {
	type disk struct {
		connected        elliptics.BackendRef
		missingAt        string
		joinedUnbalanced bool
	}
	connected := make(map[wire.ID]elliptics.BackendRef)
	for _, pl := range v.routes.Places() {
		connected[pl.ID] = pl.Backend
	}
	disks := make(map[disk]*member)
	for id, e := range p.log.ids() {
		// Never merge ids that joined before the group was last balanced with ids that joined
		// later, because ringHistory relies on that distinction.
		d := disk{joinedUnbalanced: e.Timestamp > p.log[entryBalanced].Timestamp}
		if ref, ok := connected[id]; ok {
			d.connected = ref
		} else {
			d.missingAt = string(e.Value)
		}
		m := disks[d]
		if m == nil {
			m = &member{joined: e.Timestamp}
			disks[d] = m
		}
		m.ids, m.joined = append(m.ids, id), min(m.joined, e.Timestamp)
	}
	list := slices.Collect(maps.Values(disks))
	slices.SortFunc(list, func(a, b *member) int { return cmp.Compare(a.joined, b.joined) })
	return list
}

func fingerprint(ids []wire.ID) string {
	h := sha256.New()
	for i := range ids {
		h.Write(ids[i][:])
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// isNext reports whether the id b equals a+1.
func isNext(a, b wire.ID) bool { return idspace.Next(a) == b }
