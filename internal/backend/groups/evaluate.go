package groups

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// evaluate determines whether the group is balanced, and which entries must be added to the
// topology log before a write.
func (p *placement) evaluate(v *view, places []elliptics.Place) {
	var present []wire.ID
	joined := false
	for i, pl := range places {
		e, known := p.log[idEntry(pl.ID)]
		if known && e.Dropped() && len(places) > 1 && isNext(pl.ID, places[(i+1)%len(places)].ID) {
			continue // the node has left the group, and only keeps a placeholder id (see KV.Leave) until it stops
		}
		present = append(present, pl.ID)
		if !known || e.Dropped() {
			joined = true
			v.pending = append(v.pending, p.entry(idEntry(pl.ID), pl.Backend.Remote))
		}
	}
	v.fingerprint = fingerprint(present)
	v.ring = slices.Clone(present)
	v.missingIDs = make(map[wire.ID]string)
	for name, e := range p.log {
		if remote, ok := strings.CutPrefix(name, leftPrefix); ok && !e.Dropped() {
			v.left = append(v.left, remote)
		}
		id, ok := parseIDEntry(name)
		if !ok || e.Dropped() || slices.Contains(present, id) {
			continue
		}
		if l, ok := p.log[leaveEntry(id)]; ok && l.Timestamp > e.Timestamp && p.hasLeavingDisk(places, string(e.Value)) {
			continue // the node is leaving, but still connected
		}
		v.ring = append(v.ring, id)
		v.missingIDs[id] = string(e.Value)
		if !slices.Contains(v.missing, string(e.Value)) {
			v.missing = append(v.missing, string(e.Value))
		}
	}
	slices.SortFunc(v.ring, wire.ID.Compare)
	slices.Sort(v.missing)
	balanced, changed := p.log[entryBalanced], p.log[entryChanged]
	if balanced.Type == 0 && changed.Type == 0 && len(p.nodeLogs) > 0 && len(v.backends) == 1 && v.readErr == nil && p.allConnected() {
		// The group has a single node and no topology log yet. That node has all records, so the
		// group is balanced.
		v.balanced = true
		v.pending = append(v.pending, p.entry(entryBalanced, v.fingerprint))
		return
	}
	matches := !joined && len(v.missingIDs) == 0 && string(balanced.Value) == v.fingerprint
	v.balanced = matches && balanced.Timestamp > changed.Timestamp && v.propagating == 0 && len(p.nodeLogs) > 0
	isUnverified := len(v.backends) > 1 && p.log[entryVerified].Timestamp != balanced.Timestamp
	v.scanIsDue = matches && (changed.Timestamp >= balanced.Timestamp || isUnverified)
	if !matches && len(present) > 0 && (string(changed.Value) != v.fingerprint || changed.Timestamp <= balanced.Timestamp) {
		v.pending = append(v.pending, p.changeEntries(v)...)
	}
	if len(v.missingIDs) > 0 {
		v.ringHistory, v.historyUnknown = p.ringHistory(v, present)
	}
	if changed.Timestamp <= balanced.Timestamp || balanced.Type == 0 && p.isNew(v) {
		return
	}
	// Estimate the age of the ring change in two ways, and use the larger value. The timestamp of
	// its log entry works even in a process that has just started, but gives too low an age if the
	// writer's clock was ahead. The time since this process first saw the entry does not depend on
	// that clock.
	if changed.Timestamp != p.lastChange {
		p.lastChange, p.lastChangeSeenAt = changed.Timestamp, p.now()
	}
	age := max(p.now().Sub(p.lastChangeSeenAt), p.now().Sub(changed.Timestamp.Time()))
	v.propagating = max(v.propagating, p.propagationWindow-age)
	if left := p.propagationWindow*2/3 - age; left > 0 && !matches && balanced.Type != 0 {
		// Other registries may still use the previous ring, so write each record to its owners on
		// both the previous and the current ring. Do that only for the first two thirds of the
		// propagation window, so that these dual writes end before the "merge" command looks for
		// misplaced records.
		v.previousRing, v.dualWrite = p.previousRing(v, places, balanced.Timestamp), left
	}
}

// previousRing returns the ring for which the group was last balanced, without the nodes that are
// not connected. Called with p.lock held.
func (p *placement) previousRing(v *view, places []elliptics.Place, balancedAt format.Timestamp) (ring []elliptics.Place) {
	for name, e := range p.log {
		id, ok := parseIDEntry(name)
		if !ok || e.Dropped() || e.Timestamp > balancedAt {
			continue
		}
		if l := p.log[leaveEntry(id)]; l.Timestamp > e.Timestamp && l.Timestamp <= balancedAt {
			continue
		}
		if i := slices.IndexFunc(places, func(pl elliptics.Place) bool { return pl.ID == id }); i >= 0 {
			ring = append(ring, places[i])
		} else if i := slices.IndexFunc(v.backends, func(ref elliptics.BackendRef) bool { return ref.Remote == string(e.Value) }); i >= 0 {
			ring = append(ring, elliptics.Place{ID: id, Backend: v.backends[i]}) // the id's node is leaving and no longer announces the id, so it is matched by address
		}
	}
	slices.SortFunc(ring, func(a, b elliptics.Place) int { return a.ID.Compare(b.ID) })
	return ring
}

// allConnected reports whether the client is connected to every server that it knows of. A server
// that is not connected could hold a part of this group.
func (p *placement) allConnected() bool {
	return !slices.ContainsFunc(p.client.Remotes(), func(r elliptics.RemoteStatus) bool { return r.Connections == 0 })
}
