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
	// maxJoined and maxMembers keep ringHistory from trying too many candidate rings. maxJoined
	// limits the disks that have joined since the group was last balanced, and maxMembers limits
	// all disks of the group. Above either limit, ringHistory may give up. Reads then fail for more
	// keys than necessary while a node is missing.
	maxJoined  = 8
	maxMembers = 32
	// creationWindow is how long a process may take to add all nodes of a new group to the topology
	// log. Nodes that were added within this time count as having joined together.
	creationWindow = time.Second
)

// ringHistory returns the rings with which records may have been written since the group was last
// balanced. The topology log stores only a fingerprint of each ring, so ringHistory builds
// candidate rings and looks for their fingerprints in the log. The candidates are the rings before
// and after each join. Because a node may have been unreachable, every candidate is also tried
// without each of its nodes. unknown is true if the rings cannot be determined, for example because
// a fingerprint matches no candidate. The caller must hold p.lock.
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

// isNew reports whether all nodes of the group have joined together (within creationWindow), so
// that no registry can know an earlier ring.
func (p *placement) isNew(v *view) bool {
	list := p.members(v)
	return len(list) < 2 || list[len(list)-1].joined.Time().Sub(list[0].joined.Time()) < creationWindow
}

// members returns the known disks of the group in the order in which they joined.
//
// An address does not identify a disk, because a server can have several disks, and can return with
// a new one. A connected disk announces which ids it has. For a missing disk, the log has only the
// address of each id, so two missing disks at one address can be mistaken for one. That is safe if
// both joined after the group was last balanced: the rings that were logged for them then match no
// candidate ring, and ringHistory reports that the history is unknown.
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
	for name, e := range p.log {
		id, ok := parseIDEntry(name)
		if !ok || e.Dropped() {
			continue
		}
		d := disk{joinedUnbalanced: e.Timestamp > p.log[entryBalanced].Timestamp}
		d.connected, ok = connected[id]
		if !ok {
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
