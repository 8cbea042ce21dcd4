package groups

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// The notes of a group are journals of named entries, of which the newest of
// each name is valid. Every node of the group stores a copy, regardless of the
// owner of the key, and readers merge all copies.
//
// Each namespace has a separate journal. Another one is shared by the
// registries of all namespaces, and records the nodes that are leaving or have
// left: see departures.go.
const (
	notesKey = "routes:"
	// sharedKey is in no namespace.
	sharedKey = "elliptics-registry:departures"
	// Prefix of an id on the ring. The entry is dropped when the node has left.
	// Its note is the node's address.
	notePrefix = "id:"
	// Prefix of an id of a node that is leaving. The id is not missing while
	// the node is connected. Its note is the node's address.
	leavePrefix = "leave:"
	// Prefix of the address of a node that has left permanently.
	leftPrefix = "left:"
	// noteChanged: a process is about to write with routes that differ from
	// those of noteClean. noteClean: with these routes, no record was
	// misplaced. The note of both is the fingerprint of the ids.
	noteChanged = "changed"
	noteClean   = "clean"
	// Prefix of the fingerprint of a ring with which a process writes: like
	// noteChanged, but one does not replace the other.
	ringPrefix = "ring:"
	// noteMoved: records were moved, which left empty records.
	noteMoved = "moved"
	// noteLost: the group has lost what it stored. Prefix of an id of a node, whose disk has
	// everything since; the note is replica.Memory.Of. While that is 0,
	// firstPrefix is used: a slow registry cannot replace the final note. See memory.go.
	noteLost    = "lost"
	wholePrefix = "whole:"
	firstPrefix = "first:"
	// noteGroups preserves replica.Memory.Of across a wipe. Without it, a store in which every
	// group has lost a node would look like a new store, in which all groups are trusted.
	noteGroups = "groups"
)

type notes map[string]format.ListEntry

func (n notes) take(log []byte) {
	format.EachListEntry(log, func(e format.ListEntry, _ []byte) { n.apply(e) })
}

func (n notes) apply(e format.ListEntry) {
	if e.Type != format.ListAdd && e.Type != format.ListDrop {
		return
	}
	if old, ok := n[e.Name]; !ok || e.Wins(&old) {
		n[e.Name] = e
	}
}

func (n notes) newest() (ts format.Timestamp) {
	for _, e := range n {
		ts = max(ts, e.Timestamp)
	}
	return ts
}

func idNote(id wire.ID) string { return notePrefix + hex.EncodeToString(id[:]) }

func leaveNote(id wire.ID) string { return leavePrefix + hex.EncodeToString(id[:]) }

func noteID(name string) (id wire.ID, ok bool) {
	text, ok := strings.CutPrefix(name, notePrefix)
	if !ok {
		return id, false
	}
	id, err := wire.ParseID(text)
	return id, err == nil
}

// entry returns an entry that is newer than all known ones, regardless of clock
// differences. Called with p.turn held.
func (p *placement) entry(name, note string) format.ListEntry {
	e := format.Add(name, max(format.Timestamp(p.now().UnixNano()), p.notes.newest()+1))
	e.Note = []byte(note)
	return e
}

// note appends entries to the notes of every node, and then reads the notes
// again, so that of two concurrent writers at least one sees the entries of
// both. Called with p.turn held.
func (p *placement) note(ctx context.Context, v *view, entries ...format.ListEntry) (*view, error) {
	if len(v.backends) == 0 {
		return v, nil // no node is connected, so the write will fail too
	}
	errs := p.append(ctx, v.backends, p.key, notesKey, entries)
	if !slices.Contains(errs, nil) {
		return v, fmt.Errorf("could not store the routes of the group: %w", errors.Join(errs...))
	}
	return p.update(ctx, true), context.Cause(ctx)
}

// copyNotes gives each node the notes that it lacks: one that has joined lacks those of
// the time before. Otherwise, a process that starts while the older nodes are down would
// take it for the whole group. Called with p.turn held.
func (p *placement) copyNotes(ctx context.Context, backends []elliptics.BackendRef) {
	if p.now().Sub(p.uncopied) < refreshInterval {
		return
	}
	for _, ref := range backends {
		has, ok := p.read[ref]
		if !ok {
			continue
		}
		var lacking []format.ListEntry
		for name, e := range p.notes {
			if old, ok := has[name]; !ok || e.Wins(&old) {
				lacking = append(lacking, e)
			}
		}
		if len(lacking) > 0 && p.append(ctx, []elliptics.BackendRef{ref}, p.key, notesKey, lacking)[0] != nil && ctx.Err() == nil {
			p.uncopied = p.now()
		}
	}
}

// append appends entries to a journal on some nodes, and returns the result for
// each node. Called with p.turn held.
func (p *placement) append(ctx context.Context, backends []elliptics.BackendRef, key elliptics.Key, name string, entries []format.ListEntry) []error {
	errs := make([]error, len(backends))
	var all sync.WaitGroup
	for i, ref := range backends {
		all.Go(func() { errs[i] = p.appendTo(ctx, ref, key, name, entries) })
	}
	all.Wait()
	for i, ref := range backends {
		if errs[i] != nil {
			continue
		}
		for _, e := range entries {
			p.notes.apply(e)
			if has, ok := p.read[ref]; ok {
				has.apply(e)
			}
		}
	}
	return errs
}

// appendTo appends entries to a journal on one node.
func (p *placement) appendTo(ctx context.Context, ref elliptics.BackendRef, key elliptics.Key, name string, entries []format.ListEntry) error {
	b := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: name}).Append(nil)
	for i := range entries {
		b = entries[i].Append(b)
	}
	_, err := p.session.WithBackend(ref).Write(ctx, key, elliptics.Write{
		Data: [][]byte{b}, UserFlags: format.FlagsRoutes, Flags: wire.IOAppend | wire.IONoChecksum,
		Timestamp: stamp(entries[0].Timestamp), UseReserve: replica.UsesReserve(ctx), Reclaim: replica.Reclaims(ctx),
	})
	return err
}

func stamp(ts format.Timestamp) elliptics.Time {
	return elliptics.Time{Sec: uint64(ts) / 1e9, Nsec: uint64(ts) % 1e9}
}

func timestamp(t elliptics.Time) format.Timestamp { return format.Timestamp(t.Sec*1e9 + t.Nsec) }

// Nodes implements replica.Placer.
func (s *Store) Nodes(group uint32) (remotes []string) {
	for _, pl := range s.places[group].client.Routes(group).Places() {
		if !slices.Contains(remotes, pl.Backend.Remote) {
			remotes = append(remotes, pl.Backend.Remote)
		}
	}
	return remotes
}

// Gaps implements replica.Placer.
func (s *Store) Gaps(ctx context.Context, group uint32) (replica.Gaps, error) {
	v, err := s.places[group].view(ctx)
	if err != nil {
		return replica.Gaps{}, err
	}
	gaps := replica.Gaps{Nodes: len(v.missing)}
	const step = 256 / replica.GapSamples
	for i := range replica.GapSamples {
		if v.missingOwner(wire.ID{byte(i*step + step/2)}) != "" {
			gaps.Keys |= 1 << i
		}
	}
	return gaps, nil
}

// Settled implements replica.Placer.
func (s *Store) Settled(ctx context.Context, group uint32) error {
	v, err := s.places[group].refresh(ctx)
	if err != nil {
		return err
	}
	return v.unsettled()
}

// BeginScan implements replica.Placer.
func (s *Store) BeginScan(ctx context.Context, group uint32) (scan replica.Scan, err error) {
	p := s.places[group]
	if _, err := p.ready(ctx); err != nil {
		return scan, err
	}
	v, err := p.refresh(ctx)
	if err != nil {
		return scan, err
	}
	if v.unread != nil || len(v.missing) > 0 || v.young > 0 || len(v.backends) == 0 {
		return scan, v.unsettled()
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	return replica.Scan{Group: group, Routes: v.print, Newest: p.notes[noteChanged].Timestamp}, nil
}

var errChangedMeanwhile = fmt.Errorf("nodes have joined or left in the meantime; run the command again: %w", replica.ErrUnsettled)

// EndScan implements replica.Placer.
func (s *Store) EndScan(ctx context.Context, scan replica.Scan) error {
	p := s.places[scan.Group]
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	v := p.update(ctx, true)
	same := func() bool {
		return v.unread == nil && v.print == scan.Routes && len(v.missing) == 0 && p.notes[noteChanged].Timestamp == scan.Newest
	}
	if !same() {
		return errChangedMeanwhile
	}
	entries := []format.ListEntry{p.entry(noteClean, v.print)}
	if v.memory.Whole { // so are nodes that have joined
		entries = append(entries, p.whole(v, v.memory.Of)...)
	}
	v, err := p.note(ctx, v, entries...)
	if err != nil {
		return err
	}
	if !same() {
		// Another process has noted a change concurrently, possibly with an
		// older timestamp.
		_, err := p.note(ctx, v, p.change(v)...)
		return errors.Join(errChangedMeanwhile, err)
	}
	return v.unsettled()
}

// change returns the entries for writes with the routes of v. Called with p.turn held.
func (p *placement) change(v *view) []format.ListEntry {
	return []format.ListEntry{p.entry(noteChanged, v.print), p.entry(ringPrefix+v.print, "")}
}

// drop returns an entry that revokes the named one. Called with p.turn held.
func (p *placement) drop(name string) format.ListEntry {
	e := p.entry(name, "")
	e.Type, e.Note = format.ListDrop, nil
	return e
}
