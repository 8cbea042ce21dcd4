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
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// A node leaves in three steps. Leave removes its ids from the ring and marks
// them in the shared notes, so that no registry reports them as missing while
// the node is connected. Then its records are moved. Finally, Left drops the
// ids: for one namespace once the node has no records of it, and for all once
// it has no records.
//
//   - A registry that was down in the meantime reads the notes when it starts.
//     A running one reads them when routes change, and every refreshInterval.
//   - A node that stops before Left is reported as missing, since it may have
//     records.
//   - A node that returns after Left announces dropped ids, and is treated as a
//     new node.
//   - A program that does not support the shared notes reports the node as
//     missing until Gone is called.

// noteShared appends entries to the shared notes and to those of the namespace,
// where older programs read them. It must succeed on every node, because a
// registry may later be able to read only one of them. Called with p.turn held.
func (p *placement) noteShared(ctx context.Context, v *view, entries ...format.ListEntry) (*view, error) {
	if err := errors.Join(p.append(ctx, v.backends, p.shared, sharedKey, entries)...); err != nil {
		return v, fmt.Errorf("could not update all nodes of the group; run the command again: %w", err)
	}
	return p.note(ctx, v, entries...)
}

// Left implements replica.Placer.
func (s *Store) Left(ctx context.Context, group uint32, remote string, all bool) error {
	p := s.places[group]
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	v := p.update(ctx, true)
	var entries []format.ListEntry
	for name, e := range p.notes {
		id, ok := strings.CutPrefix(name, leavePrefix)
		if !ok || e.Dropped() || string(e.Note) != remote {
			continue
		}
		entries = append(entries, p.drop(notePrefix+id))
		if all {
			entries = append(entries, p.drop(name))
		}
	}
	if len(entries) == 0 {
		return nil
	}
	var err error
	if all {
		_, err = p.noteShared(ctx, v, append(entries, p.entry(leftPrefix+remote, ""))...)
	} else {
		_, err = p.note(ctx, v, entries...)
	}
	return err
}

// HasLeft reports whether a node has left permanently and is not missing in any
// group.
func (s *Store) HasLeft(ctx context.Context, remote string) bool {
	left := false
	for _, g := range s.groups {
		v, err := s.places[g].view(ctx)
		if err != nil || slices.Contains(v.missing, remote) {
			return false
		}
		left = left || slices.Contains(v.left, remote)
	}
	return left
}

// Holdings implements replica.Placer.
func (s *Store) Holdings(ctx context.Context, remote string) (list []replica.Holding, err error) {
	for _, r := range s.client.Remotes() {
		if r.Address != remote {
			continue
		}
		if r.Connections == 0 {
			return nil, fmt.Errorf("%s is unreachable: %w", remote, replica.ErrUnsettled)
		}
		for _, b := range r.Backends {
			h := replica.Holding{Group: b.Group, Listed: slices.Contains(s.groups, b.Group)}
			ref := elliptics.BackendRef{Group: b.Group, Remote: remote, Backend: b.Backend}
			if h.Owner = ownsKeys(s.client.Routes(b.Group).Places(), ref); !h.Owner {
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

// ownsKeys reports whether a backend owns more than the single ids that Leave
// assigns to it.
func ownsKeys(places []elliptics.Place, ref elliptics.BackendRef) bool {
	for i, pl := range places {
		if pl.Backend == ref && (len(places) == 1 || !isNext(pl.ID, places[(i+1)%len(places)].ID)) {
			return true
		}
	}
	return false
}

// countRecords counts the records of all programs in a backend.
func (s *Store) countRecords(ctx context.Context, ref elliptics.BackendRef) (n int64, err error) {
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

// Leave implements replica.Placer. The node gets a position on the ring that
// owns a single id. So it practically owns no keys, but its records can still
// be read.
func (s *Store) Leave(ctx context.Context, group uint32, remotes ...string) error {
	if len(remotes) == 0 {
		return nil
	}
	p := s.places[group]
	if _, err := p.ready(ctx); err != nil {
		return err
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	for _, remote := range remotes {
		if err := p.leave(ctx, remote, remotes); err != nil {
			return err
		}
	}
	return nil
}

// leave removes one node from the ring. leaving lists all nodes that are to be
// removed. Called with p.turn held.
func (p *placement) leave(ctx context.Context, remote string, leaving []string) error {
	v := p.update(ctx, true)
	var old []wire.ID
	var neighbour *wire.ID
	var backends []elliptics.BackendRef
	places := v.routes.Places()
	for i, pl := range places {
		switch e := p.notes[idNote(pl.ID)]; {
		case pl.Backend.Remote == remote:
			old = append(old, pl.ID)
			if !slices.Contains(backends, pl.Backend) {
				backends = append(backends, pl.Backend)
			}
		case neighbour == nil && !slices.Contains(leaving, pl.Backend.Remote) && (!e.Dropped() || !isNext(pl.ID, places[(i+1)%len(places)].ID)):
			neighbour = &pl.ID
		}
	}
	switch {
	case len(old) == 0:
		return nil // it has no backend of the group
	case neighbour == nil:
		return fmt.Errorf("without %s the group has no node: add another one first, or take the group out of the configuration", strings.Join(leaving, " "))
	}
	taken := make(map[wire.ID]bool)
	for _, pl := range places {
		taken[pl.ID] = true
	}
	if !slices.ContainsFunc(old, func(id wire.ID) bool { e := p.notes[idNote(id)]; return !e.Dropped() }) {
		return nil // it has already left
	}
	place, chosen := *neighbour, make([]wire.ID, len(backends))
	var entries []format.ListEntry
	for i := range chosen {
		for place = before(place); taken[place]; place = before(place) {
		}
		chosen[i] = place
		entries = append(entries, p.drop(idNote(place)))
	}
	for _, id := range old {
		entries = append(entries, p.entry(leaveNote(id), remote))
	}
	if _, err := p.noteShared(ctx, v, append(entries, p.change(v)...)...); err != nil {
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
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("the node has not announced its new ids: %w", context.Cause(ctx))
		}
	}
}

// Gone implements replica.Placer.
func (s *Store) Gone(ctx context.Context, group uint32) ([]string, error) {
	p := s.places[group]
	if _, err := p.ready(ctx); err != nil {
		return nil, err
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	v := p.update(ctx, true)
	if len(v.gone) == 0 {
		return nil, nil
	}
	if len(v.backends) == 0 {
		return nil, v.unsettled()
	}
	list := v.missing
	var entries []format.ListEntry
	for id := range v.gone {
		entries = append(entries, p.drop(idNote(id)), p.drop(leaveNote(id)))
	}
	for _, remote := range list {
		entries = append(entries, p.entry(leftPrefix+remote, ""))
	}
	if _, err := p.noteShared(ctx, v, append(entries, p.change(v)...)...); err != nil || !p.replicated {
		return list, err
	}
	_, err := p.note(ctx, v, p.entry(noteLost, ""))
	return list, err
}
