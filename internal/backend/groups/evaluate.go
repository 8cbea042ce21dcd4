package groups

import (
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file derives a view from the topology log and the routes. Its methods send no requests, and
// are called with p.lock held.

// evaluate determines which nodes are missing, whether the group is balanced, and which entries
// must be logged before a write.
func (p *placement) evaluate(v *view, places []elliptics.Place) {
	var present []wire.ID
	for i, pl := range places {
		if p.isPlaceholder(places, i) {
			continue
		}
		present = append(present, pl.ID)
		if !p.log.has(idEntry(pl.ID)) {
			v.pending = append(v.pending, p.entry(idEntry(pl.ID), pl.Backend.Remote))
		}
	}
	hasNewNodes := len(v.pending) > 0
	v.fingerprint = fingerprint(present)
	v.left = p.log.leftNodes()
	p.findMissing(v, places, present)

	if p.log.isNew() && p.isSingleNode(v) {
		v.balanced = true
		v.pending = append(v.pending, p.entry(entryBalanced, v.fingerprint))
		return
	}
	isBalancedRing := !hasNewNodes && len(v.missingIDs) == 0 && string(p.log[entryBalanced].Value) == v.fingerprint
	v.awaitsMerge = !isBalancedRing && len(v.missingIDs) == 0 && p.log.has(entryBalanced)
	switch {
	case isBalancedRing:
		v.balanced = p.log.isBalanced() && v.propagating == 0 && len(p.nodeLogs) > 0
		mayHideRecords := len(v.backends) > 1 && !p.log.isVerified()
		v.scanIsDue = !p.log.isBalanced() || mayHideRecords
	case len(present) > 0 && !p.log.hasChangedTo(v.fingerprint):
		v.pending = append(v.pending, p.changeEntries(v)...)
	}
	if len(v.missingIDs) > 0 {
		v.ringHistory, v.historyUnknown = p.ringHistory(v, present)
	}
	if p.log.hasChanged() {
		p.evaluatePropagation(v, places, isBalancedRing)
	}
}

// isPlaceholder reports whether places[i] is the id that a node keeps after it has left (KV.Leave).
func (p *placement) isPlaceholder(places []elliptics.Place, i int) bool {
	e := p.log[idEntry(places[i].ID)]
	next := places[(i+1)%len(places)]
	return e.Dropped() && isNext(places[i].ID, next.ID)
}

// findMissing adds the missing nodes to v, and completes its ring with their ids.
func (p *placement) findMissing(v *view, places []elliptics.Place, present []wire.ID) {
	v.missingIDs = make(map[wire.ID]string)
	for id, joined := range p.log.ids() {
		if !slices.Contains(present, id) && !p.isLeaving(places, id, joined) {
			v.missingIDs[id] = string(joined.Value)
		}
	}
	v.missing = slices.Compact(slices.Sorted(maps.Values(v.missingIDs)))
	v.ring = slices.AppendSeq(slices.Clone(present), maps.Keys(v.missingIDs))
	slices.SortFunc(v.ring, wire.ID.Compare)
}

// isLeaving reports whether a node has given up an id, but is still connected with its records.
func (p *placement) isLeaving(places []elliptics.Place, id wire.ID, joined format.ListEntry) bool {
	return p.log[leaveEntry(id)].Timestamp > joined.Timestamp && p.hasLeavingDisk(places, string(joined.Value))
}

// isSingleNode reports whether the group certainly has only one node. Any server that is not
// connected could hold a part of the group.
func (p *placement) isSingleNode(v *view) bool {
	isDisconnected := func(r elliptics.RemoteStatus) bool { return r.Connections == 0 }
	return len(v.backends) == 1 && v.readErr == nil && !slices.ContainsFunc(p.client.Remotes(), isDisconnected)
}

// evaluatePropagation determines how much longer other registries may be unaware of the latest
// logged ring change, and whether records must be written to both rings meanwhile.
func (p *placement) evaluatePropagation(v *view, places []elliptics.Place, isBalancedRing bool) {
	wasBalanced := p.log.has(entryBalanced)
	if !wasBalanced && p.joinedTogether(v) {
		return
	}
	age := p.changeAge()
	v.propagating = max(v.propagating, p.propagationWindow-age)
	if wasBalanced && !isBalancedRing && age < p.dualWriteWindow() {
		v.previousRing = p.previousRing(v, places)
		v.dualWrite = p.dualWriteWindow() - age
	}
}

// dualWriteWindow is how long after a ring change a record may be written to its previous owner. It
// ends well before the propagation window, after which a scan may begin.
func (p *placement) dualWriteWindow() time.Duration { return p.propagationWindow * 2 / 3 }

// changeAge estimates the age of the latest logged ring change. Its timestamp understates the age
// if the writer's clock was ahead, so the time since this process first saw it is a lower limit.
func (p *placement) changeAge() time.Duration {
	now := p.now()
	changed := p.log[entryChanged].Timestamp
	if changed != p.lastChange {
		p.lastChange = changed
		p.lastChangeSeenAt = now
	}
	return max(now.Sub(p.lastChangeSeenAt), now.Sub(changed.Time()))
}

// previousRing returns the connected part of the ring for which the group was last balanced.
func (p *placement) previousRing(v *view, places []elliptics.Place) (ring []elliptics.Place) {
	balancedAt := p.log[entryBalanced].Timestamp
	for id, joined := range p.log.ids() {
		leftAt := p.log[leaveEntry(id)].Timestamp
		hadLeft := joined.Timestamp < leftAt && leftAt <= balancedAt
		if hadLeft || joined.Timestamp > balancedAt {
			continue
		}
		if ref, ok := v.findNode(places, id, string(joined.Value)); ok {
			ring = append(ring, elliptics.Place{ID: id, Backend: ref})
		}
	}
	slices.SortFunc(ring, func(a, b elliptics.Place) int { return a.ID.Compare(b.ID) })
	return ring
}

// findNode returns the connected node that has an id. A leaving node no longer announces its ids,
// so it is found by its address.
func (v *view) findNode(places []elliptics.Place, id wire.ID, remote string) (elliptics.BackendRef, bool) {
	for _, pl := range places {
		if pl.ID == id {
			return pl.Backend, true
		}
	}
	for _, ref := range v.backends {
		if ref.Remote == remote {
			return ref, true
		}
	}
	return elliptics.BackendRef{}, false
}
