package groups

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// placement tracks whether the records of a group are on the nodes that own
// them.
//
// A process knows only the nodes that it is connected to. The other nodes, the
// routes for which the group was last balanced, and whether a process has used
// other routes since, are recorded in notes. Every node of the group stores
// them, so that no single node is needed to read them. See notes.go.
type placement struct {
	client  *elliptics.Client
	session *elliptics.Session // of the group
	group   uint32
	key     elliptics.Key // of the notes of the namespace
	shared  elliptics.Key // of the notes shared by all namespaces
	window  time.Duration // how long after a change other registries may not know it
	now     func() time.Time

	replicated bool // there are other groups

	last atomic.Pointer[view]

	turn     chan struct{} // a mutex that can be awaited with a context; guards the fields below
	notes    notes
	known    notes                          // what was noted when all nodes could last be read
	read     map[elliptics.BackendRef]notes // those of the backends that were read since they joined
	ids      []wire.ID                      // last known non-empty set of ids on the ring
	changed  time.Time                      // when ids last changed
	asked    time.Time                      // when the last reading of all nodes' notes began
	waited   bool                           // whether the initial wait for known nodes is over
	moved    time.Time                      // time of the last noteMoved entry
	failed   time.Time                      // when writing notes last failed,
	failure  error                          // and its error
	uncopied time.Time                      // when copying notes last failed
	lost     format.Timestamp               // of the last known noteLost
	noted    format.Timestamp               // of the last known noteChanged,
	noticed  time.Time                      // and when it was read

	routes     elliptics.Routes               // the routes with which read and markers were filled
	markers    map[elliptics.BackendRef]notes // the disk markers that were read from each node
	markFailed time.Time                      // when writing a disk marker last failed
}

const (
	// refreshInterval is the maximum age of a view, since other registries may
	// have added notes.
	refreshInterval = 30 * time.Second
	// noteTimeout bounds the wait for the notes of one node.
	noteTimeout = 2 * time.Second
	// startTimeout bounds the wait for known nodes that are not connected yet
	// when a process starts.
	startTimeout = 5 * time.Second
)

func newPlacement(client *elliptics.Client, session *elliptics.Session, group uint32) *placement {
	return &placement{
		client: client, session: session, group: group,
		key: session.Key(notesKey), shared: client.NewSession(group).Key(sharedKey),
		window: 3 * client.CheckTimeout(), now: time.Now,
		turn: make(chan struct{}, 1), read: make(map[elliptics.BackendRef]notes), notes: make(notes),
	}
}

// HasOneNode reports whether a group is on the only node of the client, and has been on no
// other that may still have a part of it.
func (s *Store) HasOneNode(group uint32) bool {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if s.client.Wait(ctx, group) != nil {
		return false
	}
	v, err := s.places[group].view(ctx)
	return err == nil && len(v.backends) == 1 && len(v.gone) == 0 && v.unread == nil
}

// view returns a view of the current routes. It sends no requests while they
// are unchanged, except for a refresh every refreshInterval.
func (p *placement) view(ctx context.Context) (*view, error) {
	v := p.last.Load()
	if v != nil && v.routes.Is(p.client.Routes(p.group)) {
		if p.now().Before(v.again) {
			return v, nil
		}
		select { // one caller refreshes the view, the others use the old one
		case p.turn <- struct{}{}:
			defer func() { <-p.turn }()
			return p.update(ctx, true), context.Cause(ctx)
		default:
			return v, nil
		}
	}
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-p.turn }()
	if v := p.last.Load(); v != nil && v.routes.Is(p.client.Routes(p.group)) {
		return v, nil // another caller has updated the view
	}
	return p.update(ctx, false), context.Cause(ctx)
}

// refresh returns a new view with the current notes of all nodes.
func (p *placement) refresh(ctx context.Context) (*view, error) {
	begun := p.now()
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-p.turn }()
	if v := p.last.Load(); v != nil && p.asked.After(begun) && v.routes.Is(p.client.Routes(p.group)) {
		return v, nil // another caller has read them meanwhile
	}
	return p.update(ctx, true), context.Cause(ctx)
}

// ready is view for a write. It first writes the notes that other registries
// need about the routes of the write.
func (p *placement) ready(ctx context.Context) (*view, error) {
	v, err := p.view(ctx)
	if err != nil || len(v.pending) == 0 {
		return v, err
	}
	begun := p.now()
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-p.turn }()
	if p.failed.After(begun) {
		return v, p.failure // callers that waited share the failure instead of retrying one by one
	}
	// With the present notes: if a node has got a new disk since they were read, there is no change to note,
	// and the note of one would outlive the loss.
	if v = p.update(ctx, true); len(v.pending) > 0 {
		if v, err = p.note(ctx, v, v.pending...); err != nil && ctx.Err() == nil {
			p.failed, p.failure = p.now(), err
		}
	}
	return v, err
}

// update creates and stores a new view. If all is set, it also reads the notes
// of nodes again that it has already read. Called with p.turn held.
func (p *placement) update(ctx context.Context, all bool) *view {
	begun := p.now()
	v := p.compare(ctx, all)
	first := !p.waited && len(v.backends) > 0
	p.waited = p.waited || first
	if first && !v.settled {
		// At the start, nodes are connected one after the other.
		wait, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		_ = p.client.Settle(wait) // nodes that are not connected are missing
		p.ids, p.changed = nil, time.Time{}
		v = p.compare(ctx, all)
	}
	v, checked := p.checkDisks(ctx, v)
	if (v.unread != nil || !checked) && !v.memory.Whole {
		v.again = p.now().Add(time.Second)
	}
	if checked {
		p.copyNotes(ctx, v.backends)
	}
	if checked && v.unread == nil && len(v.backends) > 0 {
		if p.replicated {
			p.markDisks(ctx, v)
		}
		p.known = maps.Clone(p.notes)
	}
	if ctx.Err() == nil {
		p.last.Store(v)
		if all {
			p.asked = begun
		}
	}
	return v
}

// compare reads the notes and compares them with the routes.
func (p *placement) compare(ctx context.Context, all bool) *view {
	v := &view{routes: p.client.Routes(p.group)}
	places := v.routes.Places()
	var ids []wire.ID
	for _, pl := range places {
		ids = append(ids, pl.ID)
		if !slices.Contains(v.backends, pl.Backend) {
			v.backends = append(v.backends, pl.Backend)
		}
	}
	now := p.now()
	if len(ids) > 0 && !slices.Equal(ids, p.ids) {
		if p.ids != nil {
			p.changed = now
		}
		p.ids, all = ids, true // others may have added notes about the change
	}
	if p.replicated && !v.routes.Is(p.routes) {
		// The routes change with every new connection, and whenever a server enables a backend.
		// Even a node that has the same ids may have another disk then.
		p.routes, all = v.routes, true
		p.markers = make(map[elliptics.BackendRef]notes)
	}
	for ref := range p.read {
		if all || !slices.Contains(v.backends, ref) {
			delete(p.read, ref)
		}
	}
	v.unread = p.readNotes(ctx, v.backends)
	if !p.changed.IsZero() {
		v.young = max(0, p.window-now.Sub(p.changed))
	}
	p.evaluate(v, places)
	v.again = now.Add(refreshInterval)
	for _, left := range []time.Duration{v.young, v.twice} {
		if left > 0 {
			v.again = now.Add(min(v.again.Sub(now), left+time.Millisecond))
		}
	}
	return v
}

// evaluate determines whether a view is settled, and which notes to write.
func (p *placement) evaluate(v *view, places []elliptics.Place) {
	var present []wire.ID
	joined := false
	for i, pl := range places {
		e, known := p.notes[idNote(pl.ID)]
		if known && e.Dropped() && len(places) > 1 && isNext(pl.ID, places[(i+1)%len(places)].ID) {
			continue // the node has left, and owns a single id until it stops
		}
		present = append(present, pl.ID)
		if !known || e.Dropped() {
			joined = true
			v.pending = append(v.pending, p.entry(idNote(pl.ID), pl.Backend.Remote))
		}
	}
	v.print = fingerprint(present)
	v.ring = slices.Clone(present)
	v.gone = make(map[wire.ID]string)
	for name, e := range p.notes {
		if remote, ok := strings.CutPrefix(name, leftPrefix); ok && !e.Dropped() {
			v.left = append(v.left, remote)
		}
		id, ok := noteID(name)
		if !ok || e.Dropped() || slices.Contains(present, id) {
			continue
		}
		if l, ok := p.notes[leaveNote(id)]; ok && l.Timestamp > e.Timestamp && v.has(string(e.Note)) {
			continue // the node is leaving, but still connected
		}
		v.ring = append(v.ring, id)
		v.gone[id] = string(e.Note)
		if !slices.Contains(v.missing, string(e.Note)) {
			v.missing = append(v.missing, string(e.Note))
		}
	}
	slices.SortFunc(v.ring, wire.ID.Compare)
	slices.Sort(v.missing)
	clean, changed := p.notes[noteClean], p.notes[noteChanged]
	if clean.Type == 0 && changed.Type == 0 && len(p.read) > 0 && len(v.backends) == 1 && v.unread == nil && p.allConnected() {
		// The only node of a group without notes has all records.
		v.settled = true
		v.pending = append(v.pending, p.entry(noteClean, v.print))
		return
	}
	matches := !joined && len(v.gone) == 0 && string(clean.Note) == v.print
	v.settled = matches && clean.Timestamp > changed.Timestamp && v.young == 0 && len(p.read) > 0
	if !matches && len(present) > 0 && (string(changed.Note) != v.print || changed.Timestamp <= clean.Timestamp) {
		v.pending = append(v.pending, p.change(v)...)
	}
	if len(v.gone) > 0 {
		v.past, v.anywhere = p.pastRings(v, present)
	}
	if changed.Timestamp <= clean.Timestamp || clean.Type == 0 && p.isNew() {
		return
	}
	// The notes say how young the change is, also to a process that has just
	// started. The clock of their writer may have been ahead.
	if changed.Timestamp != p.noted {
		p.noted, p.noticed = changed.Timestamp, p.now()
	}
	age := max(p.now().Sub(p.noticed), p.now().Sub(changed.Timestamp.Time()))
	v.young = max(v.young, p.window-age)
	if left := p.window*2/3 - age; left > 0 && !matches && clean.Type != 0 {
		// This ends before merge looks for misplaced records.
		v.former, v.twice = p.formerRing(v, places, clean.Timestamp), left
	}
}

// formerRing returns the ring of the group when it was last settled, as far as
// its nodes are connected. Called with p.turn held.
func (p *placement) formerRing(v *view, places []elliptics.Place, settled format.Timestamp) (ring []elliptics.Place) {
	for name, e := range p.notes {
		id, ok := noteID(name)
		if !ok || e.Dropped() || e.Timestamp > settled {
			continue
		}
		if l := p.notes[leaveNote(id)]; l.Timestamp > e.Timestamp && l.Timestamp <= settled {
			continue
		}
		if i := slices.IndexFunc(places, func(pl elliptics.Place) bool { return pl.ID == id }); i >= 0 {
			ring = append(ring, places[i])
		} else if i := slices.IndexFunc(v.backends, func(ref elliptics.BackendRef) bool { return ref.Remote == string(e.Note) }); i >= 0 {
			ring = append(ring, elliptics.Place{ID: id, Backend: v.backends[i]}) // it is leaving
		}
	}
	slices.SortFunc(ring, func(a, b elliptics.Place) int { return a.ID.Compare(b.ID) })
	return ring
}

// allConnected reports whether all known nodes are connected, so that no other
// node can have a part of the group.
func (p *placement) allConnected() bool {
	return !slices.ContainsFunc(p.client.Remotes(), func(r elliptics.RemoteStatus) bool { return r.Connections == 0 })
}
