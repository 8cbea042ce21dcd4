package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// A new disk has no notes, and its node has new ids. The first process that finds no notes on
// any node of a group notes that as lost; what others remember of the nodes there were before
// is void then. That a group is whole is noted for an id of each node, so that a copy of this
// note on another disk says nothing.

// Memory implements replica.Keeper.
func (s *Store) Memory(ctx context.Context, group uint32) (replica.Memory, error) {
	v, err := s.places[group].view(ctx)
	return v.remembers(group, err)
}

// Recall implements replica.Keeper.
func (s *Store) Recall(ctx context.Context, group uint32) (replica.Memory, error) {
	v, err := s.places[group].refresh(ctx)
	return v.remembers(group, err)
}

// remembers returns the memory of a group, or err if there is no view of it.
func (v *view) remembers(group uint32, err error) (m replica.Memory, _ error) {
	if err == nil && len(v.backends) == 0 {
		err = &elliptics.Error{Op: "read", Group: group, Err: elliptics.ErrNoRoute}
	}
	if err == nil && !v.memory.Whole {
		err = v.unread // it may be whole, and have noted that others are
	}
	if err != nil {
		return m, err
	}
	return v.memory, nil
}

// Remember implements replica.Keeper.
func (s *Store) Remember(ctx context.Context, group uint32, lost format.Timestamp, of int) error {
	p := s.places[group]
	if _, err := p.ready(ctx); err != nil {
		return err
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	switch v := p.update(ctx, true); {
	case v.unread != nil || len(v.backends) == 0:
		return v.unsettled()
	case v.memory.Lost != lost:
		return replica.ErrStale
	default:
		err := errors.Join(p.append(ctx, v.backends, p.key, notesKey, p.whole(v, of))...)
		if err != nil {
			return fmt.Errorf("could not note that the group has everything: %w", err)
		}
		p.update(ctx, false)
		return ctx.Err()
	}
}

// memory derives the sync state from the logs of the connected nodes. While a node cannot be read,
// the previous state remains valid only as long as the connections are the same: a node that
// has reconnected may have been wiped. Called with p.turn held.
func (p *placement) memory(v *view) (m replica.Memory) {
	if v.unread != nil {
		if last := p.last.Load(); last != nil && last.routes.Is(v.routes) {
			return last.memory
		}
		return m
	}
	for _, has := range p.read {
		m.Lost = max(m.Lost, has[noteLost].Timestamp)
	}
	var newest format.Timestamp
	for _, pl := range v.routes.Places() {
		has := p.read[pl.Backend]
		m.Whole = m.Whole || has[firstPrefix+idNote(pl.ID)].Timestamp > m.Lost
		if e := has[wholePrefix+idNote(pl.ID)]; e.Timestamp > max(m.Lost, newest) {
			m.Whole, newest = true, e.Timestamp
			m.Of, _ = strconv.Atoi(string(e.Note))
		}
	}
	if newest == 0 {
		m.Of, _ = strconv.Atoi(string(p.notes[noteGroups].Note))
	}
	return m
}

// whole returns the entries that say that the connected nodes have everything. Called with
// p.turn held.
func (p *placement) whole(v *view, of int) (entries []format.ListEntry) {
	prefix := wholePrefix
	if of == 0 {
		prefix = firstPrefix
	}
	for _, id := range v.firstIDs() {
		entries = append(entries, p.entry(prefix+idNote(id), strconv.Itoa(of)))
	}
	return entries
}

// checkDisks looks for nodes that have lost their records, records such a loss in the log, and
// returns the resulting view with its sync state. ok is false if a loss may be unrecorded. The
// log must then not be copied to any node, because that could hide the loss. Called with p.turn
// held.
func (p *placement) checkDisks(ctx context.Context, v *view) (_ *view, ok bool) {
	if p.replicated && v.unread == nil && len(v.backends) > 0 {
		var proof, entries []format.ListEntry
		proof, v.unread = p.findWiped(ctx, v)
		switch {
		case v.unread != nil:
		case len(proof) > 0:
			entries = p.wipeEntries(proof)
		case !p.hasNewLossEntry() && p.hasNewDisks(ctx):
			entries = []format.ListEntry{p.entry(noteLost, "")}
		}
		if len(entries) > 0 {
			p.last.Store(nil) // the previous sync state is void, even if ctx ends now
			errs := p.append(ctx, v.backends, p.key, notesKey, entries)
			if !slices.Contains(errs, nil) {
				if len(proof) > 0 {
					v.unread = fmt.Errorf("a node has lost its records, and the loss could not be recorded: %w", errs[0])
				}
				return v, false
			}
			v = p.compare(ctx, false)
		}
		p.lost = p.notes[noteLost].Timestamp
	}
	v.memory = p.memory(v)
	return v, !p.replicated || v.unread == nil
}

// hasNewLossEntry reports whether another process has recorded a loss since the last check.
func (p *placement) hasNewLossEntry() bool {
	var lost format.Timestamp
	for _, has := range p.read {
		lost = max(lost, has[noteLost].Timestamp)
	}
	return lost != 0 && lost != p.lost
}

// hasNewDisks reports whether the group has lost what this process knew to be noted there. A
// process that knew nothing goes by whether the group is empty. Others may have written to the
// new disks already. Called with p.turn held.
func (p *placement) hasNewDisks(ctx context.Context) bool {
	noted := false
	for _, has := range p.read {
		for name, e := range has {
			if noted = true; p.known[name].Timestamp == e.Timestamp {
				return false
			}
		}
	}
	return len(p.known) > 0 || !noted && p.isEmpty(ctx)
}

// forgetLost forgets notes from before the group was new, also those that a process that did
// not know it yet has copied to the new disk. Called with p.turn held.
func (p *placement) forgetLost() {
	lost := p.notes[noteLost].Timestamp
	maps.DeleteFunc(p.notes, func(_ string, e format.ListEntry) bool { return e.Timestamp < lost })
}

// isEmpty reports whether the group has no records. A data directory that a registry has used
// alone has no notes either.
func (p *placement) isEmpty(ctx context.Context) bool {
	for e, err := range p.session.Iterate(ctx, p.group, elliptics.Iteration{}) {
		if err != nil || e.UserFlags != format.FlagsRoutes {
			return false
		}
	}
	return ctx.Err() == nil
}
