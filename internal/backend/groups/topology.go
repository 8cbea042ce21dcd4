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

// readNotes reads the notes of the nodes that were not read since they joined.
// It returns the error of one node that could not be read, if any.
func (p *placement) readNotes(ctx context.Context, backends []elliptics.BackendRef) error {
	type answer struct {
		ref         elliptics.BackendRef
		own, shared []byte
		err         error
	}
	var list []elliptics.BackendRef
	for _, ref := range backends {
		if p.read[ref] == nil {
			list = append(list, ref)
		}
	}
	answers := make([]answer, len(list))
	var all sync.WaitGroup
	for i, ref := range list {
		all.Go(func() {
			a := answer{ref: ref}
			if a.own, a.err = p.readJournal(ctx, ref, p.key); a.err == nil {
				a.shared, a.err = p.readJournal(ctx, ref, p.shared)
			}
			answers[i] = a
		})
	}
	all.Wait()
	var failed error
	for _, a := range answers {
		if a.err != nil {
			failed = a.err
			continue
		}
		p.read[a.ref] = make(notes)
		for _, journal := range [][]byte{a.own, a.shared} {
			p.read[a.ref].take(journal)
			p.notes.take(journal)
		}
	}
	p.forgetLost()
	return failed
}

// readJournal reads notes from one node. It returns nil if there are none.
func (p *placement) readJournal(ctx context.Context, ref elliptics.BackendRef, key elliptics.Key) ([]byte, error) {
	at := p.session.WithBackend(ref).WithTimeout(noteTimeout)
	rec, err := at.Read(ctx, key, 0, 0)
	if replica.IsDamage(err) { // each entry has its own checksum
		rec, err = at.WithIOFlags(wire.IONoChecksum).Read(ctx, key, 0, 0)
	}
	switch {
	case errors.Is(err, wire.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return rec.Data, nil
}
