package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A node can lose its records and keep its ids, because dnet_ioserv stores records and ids in
// separate directories. The topology log alone cannot reveal such a wipe, since registries copy the
// log to every node that lacks it. Disk markers reveal it as follows:
//
//  1. A registry appends a random marker to a journal on one node. That journal is never copied.
//  2. After the node has acknowledged it, the registry adds the marker to the topology log.
//  3. On every new connection, a registry reads the log and then the node's markers. If the log
//     lists a marker that the node does not have, the node was wiped.
//
// There are no false alarms, because a marker reaches its node before it reaches the log. A node
// that has just joined has no marker in the log yet.
//
// Older releases do not know markers, but cannot hide a wipe. They copy only the topology log to
// the wiped node, so the node's own marker stays missing.

const (
	// markersKey is the key of the journal in which each node stores its own disk markers. The key
	// is in the registry's namespace.
	markersKey = "disk:"
	// markerPrefix starts the name of a disk marker, which has the form "disk:NODE-ID:RANDOM". A
	// marker has the same name in the node's own journal (markersKey) and in the topology log.
	markerPrefix = "disk:"
)

// proofPrefixes start the names of the log entries that can prove a wipe.
var proofPrefixes = []string{markerPrefix, inSyncPrefix + idPrefix, initialSyncPrefix + idPrefix}

// entriesByNode returns the topology log entries that have one of the given prefixes, grouped by
// the connected node that they describe. The id after the prefix identifies that node, as in
// "disk:NODE-ID:RANDOM" or "whole:id:NODE-ID".
func (p *placement) entriesByNode(v *view, prefixes ...string) map[elliptics.BackendRef][]format.ListEntry {
	found := make(map[elliptics.BackendRef][]format.ListEntry)
	nodes := make(map[wire.ID]elliptics.BackendRef)
	for _, pl := range v.routes.Places() {
		nodes[pl.ID] = pl.Backend
	}
	for name, e := range p.log {
		id, ok := entryID(name, prefixes)
		if !ok || e.Dropped() {
			continue
		}
		if ref, ok := nodes[id]; ok {
			found[ref] = append(found[ref], e)
		}
	}
	return found
}

func entryID(name string, prefixes []string) (id wire.ID, ok bool) {
	for _, prefix := range prefixes {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			text, _, _ := strings.Cut(rest, ":")
			id, err := wire.ParseID(text)
			return id, err == nil
		}
	}
	return id, false
}

// isCurrent reports whether a disk marker or an in-sync entry is still valid. The entry is invalid
// if it is no longer in the log. It is also invalid if the id in its name was dropped from the log
// after the entry was written. The entry then describes a node that has left, not the node that may
// have taken over the id.
func (p *placement) isCurrent(e format.ListEntry) bool {
	id, _ := entryID(e.Name, proofPrefixes)
	released := p.log[idEntry(id)]
	_, listed := p.log[e.Name]
	return listed && (!released.Dropped() || e.Timestamp > released.Timestamp)
}

// findWiped returns the log entries that prove that a connected node was wiped. To save requests, a
// disk marker that was found on its node is not read again until the connections change. Called
// with p.lock held.
func (p *placement) findWiped(ctx context.Context, v *view) (proof []format.ListEntry, err error) {
	markers, inSync := p.entriesByNode(v, markerPrefix), p.entriesByNode(v, inSyncPrefix+idPrefix, initialSyncPrefix+idPrefix)
	for _, ref := range v.backends {
		var missing []format.ListEntry
		if slices.ContainsFunc(markers[ref], p.isCurrent) {
			missing, err = p.missingMarkers(ctx, ref, markers[ref])
		} else {
			missing, err = p.missingHistory(ctx, ref, inSync[ref])
		}
		if err != nil {
			return nil, err
		}
		proof = append(proof, missing...)
	}
	return slices.DeleteFunc(proof, func(e format.ListEntry) bool { return !p.isCurrent(e) }), nil
}

// errWiped is the error of a request to a single group with a wiped node.
var errWiped = fmt.Errorf("%w: the group refuses all requests", elliptics.ErrNoRoute)

// checkSingleGroup sets v.distrust while a node may be wiped. No other group can backfill the node,
// so requests fail until its disk returns, or until KV.MarkLost drops its marker. The node still
// gets the topology log, so that processes that start later also miss the marker. Called with
// p.lock held.
func (p *placement) checkSingleGroup(ctx context.Context, v *view) {
	proof, err := p.findWiped(ctx, v)
	switch {
	case len(proof) > 0:
		v.distrust = fmt.Errorf("%w, because %w", errWiped, &kv.WipedError{Nodes: v.wipedNodes(proof)})
	case err != nil && !kv.IsUnreadable(err): // A disk with damaged markers is not empty.
		v.distrust = err
	}
	v.readErr = cmp.Or(v.distrust, v.readErr)
}

// acceptWipes drops the markers that the wiped nodes of a single group lack, and returns the
// addresses of those nodes. Called with p.lock held.
func (p *placement) acceptWipes(ctx context.Context, v *view) (_ *view, remotes []string, _ error) {
	if v.distrust == nil {
		return v, nil, nil
	}
	proof, err := p.findWiped(ctx, v)
	if err != nil {
		return v, nil, err
	}
	if len(proof) == 0 {
		return v, nil, nil
	}
	var drops []format.ListEntry
	for _, e := range proof {
		drops = append(drops, p.drop(e.Name))
	}
	remotes = v.wipedNodes(proof)
	v, err = p.record(ctx, v, drops...)
	return v, remotes, err
}

// wipedNodes returns the addresses of the nodes that the result of findWiped describes.
func (v *view) wipedNodes(proof []format.ListEntry) (remotes []string) {
	for _, e := range proof {
		id, _ := entryID(e.Name, proofPrefixes)
		if node, ok := v.routes.Owner(id); ok && !slices.Contains(remotes, node.Remote) {
			remotes = append(remotes, node.Remote)
		}
	}
	return remotes
}

// missingMarkers returns the disk markers that the topology log records for a node, but that the
// node does not have.
func (p *placement) missingMarkers(ctx context.Context, ref elliptics.BackendRef, listed []format.ListEntry) ([]format.ListEntry, error) {
	present := func(e format.ListEntry) bool {
		_, ok := p.markers[ref][e.Name]
		return ok || !p.isCurrent(e)
	}
	listed = slices.DeleteFunc(listed, present)
	if len(listed) == 0 {
		return nil, nil
	}
	session := p.logSession
	if !p.replicated {
		session = p.session // No other group can answer meanwhile, so wait for a slow node.
	}
	journal, err := readLog(ctx, session.WithBackend(ref), p.session.Key(markersKey))
	if err != nil {
		return nil, err
	}
	p.markers[ref] = make(topologyLog)
	p.markers[ref].merge(journal)
	return slices.DeleteFunc(listed, present), nil
}

// missingHistory detects the wipe of a node that has no disk marker, because an older release
// marked it as in sync. It returns those of the node's in-sync entries (inSync) that prove a wipe.
//
// A node gets its copy of the topology log before it is marked as in sync. That copy therefore
// contains an entry that is older than the in-sync entry. If it contains none, the node was wiped.
func (p *placement) missingHistory(ctx context.Context, ref elliptics.BackendRef, inSync []format.ListEntry) ([]format.ListEntry, error) {
	hasHistory := func(mark format.ListEntry) bool {
		for _, e := range p.nodeLogs[ref] {
			if e.Timestamp < mark.Timestamp {
				return true
			}
		}
		return !p.isCurrent(mark)
	}
	inSync = slices.DeleteFunc(inSync, hasHistory)
	if len(inSync) == 0 {
		return nil, nil
	}
	// Read this node's copy of the log again before reporting a wipe. The nodes are not read at the
	// same instant. So the in-sync entry may come from another node's copy, and may have been
	// written after this node's copy was cached.
	delete(p.nodeLogs, ref)
	if err := p.readLogs(ctx, p.logSession, []elliptics.BackendRef{ref}); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(inSync, hasHistory), nil
}

// markDisks gives a disk marker to each connected node for which the topology log records no
// marker. After a failure, as on a full disk, it does not try again for refreshInterval. Called
// with p.lock held.
func (p *placement) markDisks(ctx context.Context, v *view) {
	if p.now().Sub(p.markFailedAt) < refreshInterval {
		return
	}
	listed := p.entriesByNode(v, markerPrefix)
	var entries []format.ListEntry
	failed := false
	for ref, id := range v.firstIDs() {
		if slices.ContainsFunc(listed[ref], p.isCurrent) {
			continue
		}
		marker := p.entry(markerPrefix+hex.EncodeToString(id[:])+":"+rand.Text(), "")
		if p.appendTo(ctx, ref, p.session.Key(markersKey), markersKey, []format.ListEntry{marker}) != nil {
			failed = true
			continue
		}
		entries = append(entries, marker)
		if !p.replicated {
			// Do not read the marker back, because a failure of that read would stop the group.
			p.markers[ref] = topologyLog{marker.Name: marker}
		}
		// These markers belong to an earlier node that had the same id.
		for _, stale := range listed[ref] {
			entries = append(entries, p.drop(stale.Name))
		}
	}
	if len(entries) > 0 && !slices.Contains(p.append(ctx, v.backends, p.logKey, topologyKey, entries), nil) {
		failed = true
	}
	if failed && ctx.Err() == nil {
		p.markFailedAt = p.now()
	}
}

// firstIDs returns the lowest id of each connected node. The topology log identifies a node by that
// id.
func (v *view) firstIDs() map[elliptics.BackendRef]wire.ID {
	ids := make(map[elliptics.BackendRef]wire.ID)
	for _, pl := range slices.Backward(v.routes.Places()) {
		ids[pl.Backend] = pl.ID
	}
	return ids
}

// wipeEntries returns the log entries that record the wipe of a node. proof is the result of
// findWiped. Called with p.lock held.
//
// The result starts with a loss entry (entryLost), which voids all earlier entries. But the wiped
// node has kept its ids, so the entries that describe the topology are still true. The result
// repeats them after the loss entry, in their original order, so that a balanced group stays
// balanced.
func (p *placement) wipeEntries(proof []format.ListEntry) []format.ListEntry {
	kept := maps.Clone(p.log)
	delete(kept, entryLost)
	for _, e := range proof {
		delete(kept, e.Name)
	}
	for name, e := range p.log {
		if strings.HasPrefix(name, inSyncPrefix) && e.Timestamp > kept[entryGroupCount].Timestamp {
			e.Name = entryGroupCount
			kept[entryGroupCount] = e
		}
		if strings.HasPrefix(name, inSyncPrefix) || strings.HasPrefix(name, initialSyncPrefix) {
			delete(kept, name)
		}
	}
	loss := p.entry(entryLost, "")
	return append([]format.ListEntry{loss}, repeatAfter(loss, kept)...)
}

// repeatAfter returns the entries of a log with timestamps that directly follow a loss entry, and
// that keep their order.
func repeatAfter(loss format.ListEntry, log topologyLog) (entries []format.ListEntry) {
	var times []format.Timestamp
	for _, e := range log {
		times = append(times, e.Timestamp)
	}
	slices.Sort(times)
	for _, e := range log {
		rank, _ := slices.BinarySearch(times, e.Timestamp)
		e.Timestamp = loss.Timestamp + 1 + format.Timestamp(rank)
		entries = append(entries, e)
	}
	return entries
}
