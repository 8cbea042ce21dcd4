package groups

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// member is a node of a group, with its ids on the ring.
type member struct {
	ids    []wire.ID
	joined format.Timestamp
}

const (
	// maxJoined and maxMembers limit the search of pastRings. In larger groups, more keys
	// than necessary cannot be read while a node is missing.
	maxJoined  = 8
	maxMembers = 32
	// sameMoment is how long the first process may take to note the nodes of a new group.
	sameMoment = time.Second
)

// pastRings returns the rings on which records may have been written since the group was
// last balanced, when all were on their owners: those before and after each node joined,
// and those without nodes that were away, whose keys others owned meanwhile. Notes have
// only their fingerprints. unknown reports whether one of them was not found. Called with
// p.turn held.
func (p *placement) pastRings(v *view, present []wire.ID) (rings [][]wire.ID, unknown bool) {
	clean := p.notes[noteClean].Timestamp
	members := p.members()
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
	before := 0 // members since the group was balanced, or ever
	for before < len(members) && members[before].joined <= clean {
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
	for name, e := range p.notes {
		print, ok := strings.CutPrefix(name, ringPrefix)
		if name == noteChanged {
			print, ok = string(e.Note), true
		}
		if !ok || e.Timestamp <= clean {
			continue
		}
		then := known[print]
		if then == nil {
			return nil, true
		}
		rings = append(rings, then)
	}
	return rings, false
}

// isNew reports whether all nodes of the group have joined at the same moment, so that no
// registry can know an earlier ring.
func (p *placement) isNew() bool {
	list := p.members()
	return len(list) < 2 || list[len(list)-1].joined.Time().Sub(list[0].joined.Time()) < sameMoment
}

// members returns the known nodes of the group in the order in which they joined.
func (p *placement) members() []*member {
	byRemote := make(map[string]*member)
	for name, e := range p.notes {
		id, ok := noteID(name)
		if !ok || e.Dropped() {
			continue
		}
		m := byRemote[string(e.Note)]
		if m == nil {
			m = &member{joined: e.Timestamp}
			byRemote[string(e.Note)] = m
		}
		m.ids, m.joined = append(m.ids, id), min(m.joined, e.Timestamp)
	}
	list := make([]*member, 0, len(byRemote))
	for _, m := range byRemote {
		list = append(list, m)
	}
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

// isNext reports whether b directly follows a.
func isNext(a, b wire.ID) bool { return after(a) == b }

// after returns the next id, or the first one after the last.
func after(id wire.ID) wire.ID {
	for i := len(id) - 1; i >= 0; i-- {
		if id[i]++; id[i] != 0 {
			break
		}
	}
	return id
}

// before returns the previous id, or the last one before the first.
func before(id wire.ID) wire.ID {
	for i := len(id) - 1; i >= 0; i-- {
		if id[i]--; id[i] != 0xff {
			break
		}
	}
	return id
}
