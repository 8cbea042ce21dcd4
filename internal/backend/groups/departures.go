package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A node leaves its group in three steps:
//
//  1. KV.Leave takes the node's ids off the ring. It records them as leaving (leavePrefix) in the
//     log that all namespaces share, so that no registry reports them as missing while the node is
//     connected.
//  2. The node's records are moved to their new owners.
//  3. KV.FinishLeave drops the node's ids from a namespace's topology log, once the node has no
//     records of that namespace. When the node has no records at all, FinishLeave drops the ids
//     from the shared log too.
//
// The special cases are:
//
//   - A registry that was down during these steps reads the shared log when it starts. A running
//     registry reads that log when its routes change, and every refreshInterval.
//   - A node that stops before FinishLeave is reported as missing, because it may still have
//     records.
//   - A node that returns after FinishLeave announces ids that were dropped, so it is treated as a
//     new node.

// recordShared appends entries to the log that all namespaces share. It also appends them to this
// namespace's topology log, which is then complete by itself. The append must succeed on every
// node, because a registry may later be able to reach only one of the nodes. Called with p.lock
// held.
func (p *placement) recordShared(ctx context.Context, v *view, entries ...format.ListEntry) (*view, error) {
	if err := errors.Join(p.append(ctx, v.backends, p.sharedLogKey, departuresKey, entries)...); err != nil {
		return v, fmt.Errorf("could not update all nodes of the group; run the command again: %w", err)
	}
	return p.record(ctx, v, entries...)
}

// FinishLeave implements kv.Placer.
func (s *KV) FinishLeave(ctx context.Context, group uint32, remote string, allNamespaces bool) error {
	p := s.placements[group]
	p.lock.Lock()
	defer p.lock.Unlock()
	v := p.update(ctx, freshLogs)
	var entries []format.ListEntry
	for name, e := range p.log {
		id, ok := strings.CutPrefix(name, leavePrefix)
		if !ok || e.Dropped() || string(e.Value) != remote {
			continue
		}
		entries = append(entries, p.drop(idPrefix+id))
		if allNamespaces {
			entries = append(entries, p.drop(name))
		}
	}
	if len(entries) == 0 {
		return nil
	}
	var err error
	if allNamespaces {
		_, err = p.recordShared(ctx, v, append(entries, p.entry(leftPrefix+remote, ""))...)
	} else {
		_, err = p.record(ctx, v, entries...)
	}
	return err
}

// HasLeft reports whether the node at the given address has left permanently. It returns false
// while any group still counts that node as missing.
func (s *KV) HasLeft(ctx context.Context, remote string) bool {
	left := false
	for _, g := range s.groups {
		v, err := s.placements[g].view(ctx)
		if err != nil || slices.Contains(v.missing, remote) {
			return false
		}
		left = left || slices.Contains(v.left, remote)
	}
	return left
}

// Holdings implements kv.Placer.
func (s *KV) Holdings(ctx context.Context, remote string) (list []kv.Holding, err error) {
	for _, r := range s.client.Remotes() {
		if r.Address != remote {
			continue
		}
		if r.Connections == 0 {
			return nil, fmt.Errorf("%s is unreachable: %w", remote, kv.ErrDegraded)
		}
		for _, b := range r.Backends {
			h := kv.Holding{Group: b.Group, Listed: slices.Contains(s.groups, b.Group)}
			ref := elliptics.BackendRef{Group: b.Group, Remote: remote, Backend: b.Backend}
			h.Owner = ownsKeys(s.client.Routes(b.Group).Places(), ref)
			if !h.Owner {
				if h.Records, err = s.countRecords(ctx, ref); err != nil {
					return nil, err
				}
			}
			if h.Owner || h.Records > 0 {
				list = append(list, h)
			}
		}
	}
	return list, nil
}

// ownsKeys reports whether a backend owns a real share of the ring. A leaving backend does not:
// each id that Leave assigns to it covers only a single key.
func ownsKeys(places []elliptics.Place, ref elliptics.BackendRef) bool {
	for i, pl := range places {
		if pl.Backend == ref && (len(places) == 1 || !isNext(pl.ID, places[(i+1)%len(places)].ID)) {
			return true
		}
	}
	return false
}

// countRecords returns the number of records in a backend, including the records that other
// programs have written.
func (s *KV) countRecords(ctx context.Context, ref elliptics.BackendRef) (n int64, err error) {
	for e, err := range s.client.NewSession(ref.Group).IterateBackend(ctx, ref, elliptics.Iteration{}) {
		if err != nil {
			return n, err
		}
		if e.UserFlags != format.FlagsRoutes && e.RecordFlags&wire.RecordUncommitted == 0 && !isMoved(&e) {
			n++
		}
	}
	return n, ctx.Err()
}

// Leave implements kv.Placer. It replaces each node's ids with a placeholder id that covers only
// one key. The node then receives practically no writes, but stays in the routes, so that its
// records can still be read.
func (s *KV) Leave(ctx context.Context, group uint32, remotes ...string) error {
	if len(remotes) == 0 {
		return nil
	}
	p := s.placements[group]
	if _, err := p.viewForWrite(ctx); err != nil {
		return err
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	for _, remote := range remotes {
		if err := p.leave(ctx, remote, remotes); err != nil {
			return err
		}
	}
	return nil
}

// leave removes the node at the address remote from the ring. leaving lists the addresses of all
// nodes that are being removed. Called with p.lock held.
func (p *placement) leave(ctx context.Context, remote string, leaving []string) error {
	v := p.update(ctx, freshLogs)
	var old []wire.ID
	var successor *wire.ID
	var backends []elliptics.BackendRef
	places := v.routes.Places()
	for i, pl := range places {
		switch {
		case pl.Backend.Remote == remote:
			old = append(old, pl.ID)
			if !slices.Contains(backends, pl.Backend) {
				backends = append(backends, pl.Backend)
			}
		case successor == nil && !slices.Contains(leaving, pl.Backend.Remote) && !p.isPlaceholder(places, i):
			successor = &pl.ID
		}
	}
	switch {
	case len(old) == 0:
		return nil // the node has no backend of the group
	case successor == nil:
		return fmt.Errorf("without %s the group has no node: add another node first, or remove the group from the configuration", strings.Join(leaving, " "))
	}
	taken := make(map[wire.ID]bool)
	for _, pl := range places {
		taken[pl.ID] = true
	}
	if !slices.ContainsFunc(old, func(id wire.ID) bool { e := p.log[idEntry(id)]; return !e.Dropped() }) {
		return nil // the node has already left
	}
	place, chosen := *successor, make([]wire.ID, len(backends))
	var entries []format.ListEntry
	for i := range chosen {
		for place = idspace.Previous(place); taken[place]; place = idspace.Previous(place) {
		}
		chosen[i] = place
		entries = append(entries, p.drop(idEntry(place)), p.entry(leaveEntry(place), remote))
	}
	for _, id := range old {
		entries = append(entries, p.entry(leaveEntry(id), remote))
	}
	if _, err := p.recordShared(ctx, v, append(entries, p.changeEntries(v)...)...); err != nil {
		return err
	}
	for i, ref := range backends {
		_, err := p.client.ControlBackend(ctx, remote, elliptics.BackendControl{Backend: ref.Backend, Command: wire.BackendSetIDs, IDs: chosen[i : i+1]})
		if err != nil {
			return fmt.Errorf("could not remove the node from the ring: %w", err)
		}
	}
	return p.awaitPlaces(ctx, chosen)
}

// hasLeavingDisk reports whether the leaving node at the given address is connected, and still has
// the disk with its records. The address alone does not prove that, because the node may have
// returned with a new, empty disk, which has other ids. hasLeavingDisk therefore looks for an id
// that Leave has logged. Called with p.lock held.
func (p *placement) hasLeavingDisk(places []elliptics.Place, remote string) bool {
	return slices.ContainsFunc(places, func(pl elliptics.Place) bool {
		id := p.log[idEntry(pl.ID)]
		return pl.Backend.Remote == remote && (id.Dropped() || p.log[leaveEntry(pl.ID)].Type == format.ListAdd)
	})
}

// leaveTimeout bounds the wait until a node announces its new ids.
const leaveTimeout = 30 * time.Second

func (p *placement) awaitPlaces(ctx context.Context, ids []wire.ID) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	for {
		places := p.client.Routes(p.group).Places()
		if !slices.ContainsFunc(ids, func(id wire.ID) bool {
			return !slices.ContainsFunc(places, func(pl elliptics.Place) bool { return pl.ID == id })
		}) {
			return nil
		}
		if err := sleep.For(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("the node has not announced its new ids (its positions on the ring): %w", err)
		}
	}
}

// LostNodes implements kv.Placer.
func (s *KV) LostNodes(ctx context.Context, group uint32) ([]string, error) {
	v, err := s.placements[group].refresh(ctx)
	if err != nil {
		return nil, err
	}
	if wiped, ok := errors.AsType[*kv.WipedError](v.distrust); ok {
		return slices.Concat(v.missing, wiped.Nodes), nil
	}
	return v.missing, v.distrust
}

// MarkLost implements kv.Placer.
func (s *KV) MarkLost(ctx context.Context, group uint32, expected ...string) ([]string, error) {
	p := s.placements[group]
	if _, err := p.viewForWrite(ctx); err != nil && !errors.Is(err, errOnlySubstitutes) && !errors.Is(err, errWiped) {
		return nil, err
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	v := p.update(ctx, freshLogs)
	isUnexpected := func(remote string) bool { return !slices.Contains(expected, remote) }
	if len(expected) > 0 && slices.ContainsFunc(v.missing, isUnexpected) {
		return nil, errChangedMeanwhile
	}
	v, wiped, err := p.acceptWipes(ctx, v)
	if err != nil {
		return wiped, err
	}
	if len(v.missingIDs) == 0 {
		return wiped, nil
	}
	if len(v.backends) == 0 {
		return nil, v.checkBalanced()
	}
	list := slices.Concat(v.missing, wiped)
	var entries []format.ListEntry
	for id := range v.missingIDs {
		entries = append(entries, p.drop(idEntry(id)), p.drop(leaveEntry(id)))
	}
	for _, remote := range v.missing {
		entries = append(entries, p.entry(leftPrefix+remote, ""))
	}
	if _, err := p.recordShared(ctx, v, append(entries, p.changeEntries(v)...)...); err != nil {
		return list, err
	}
	if !p.replicated {
		return list, nil
	}
	_, err = p.record(ctx, v, p.entry(entryLost, ""))
	return list, err
}
