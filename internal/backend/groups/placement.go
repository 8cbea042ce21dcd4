package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// placement tracks whether the records of a group are on the nodes that own them, and whether the
// group is in sync.
//
// A process knows only the nodes that it is connected to. It learns everything else from the
// topology log (topology.go): which other nodes exist, for which ring the group was last balanced,
// and whether any process has written with another ring since.
type placement struct {
	client       *elliptics.Client
	session      *elliptics.Session // addresses only this group
	logSession   *elliptics.Session // like placement.session, but with logTimeout as its request timeout
	group        uint32
	logKey       elliptics.Key // key of the namespace's topology log
	sharedLogKey elliptics.Key // key of the log of leaving nodes, which all namespaces share
	replicated   bool          // whether the store has other groups to backfill this group from
	usesMarkers  bool          // false for the only group of an embedded node, whose disk cannot change
	now          func() time.Time

	// propagationWindow is how long other registries may take to learn of a ring change.
	propagationWindow time.Duration
	// disconnectTimeout bounds the wait until a stopping node has disconnected. It is a field so
	// that tests can override the package constant of the same name.
	disconnectTimeout time.Duration

	current atomic.Pointer[view]

	// lock guards all fields below. It is a ctxlock.Mutex so that a context can end the wait for
	// it.
	lock ctxlock.Mutex

	log      topologyLog                          // the merged logs of all nodes
	lastLog  topologyLog                          // the merged log as of the last time that all nodes were readable
	nodeLogs map[elliptics.BackendRef]topologyLog // each node's copy of the log
	markers  map[elliptics.BackendRef]topologyLog // the disk markers that were read from each node
	routes   elliptics.Routes                     // the routes with which nodeLogs and markers were read

	ids              []wire.ID        // the ids of the most recent ring that was not empty
	ringChangedAt    time.Time        // when placement.ids last changed
	ringEpoch        int              // increases whenever a view has other ids than the previous one, or none
	lastChange       format.Timestamp // timestamp of the newest ring change in the log (entryChanged)
	lastChangeSeenAt time.Time        // when this process first read the newest entryChanged

	started        bool      // whether the startup wait for connections (see startTimeout) is over
	refreshedAt    time.Time // when the last read of all logs began
	logsReadAt     time.Time // when nodeLogs was last refilled from scratch; no cached log was read earlier
	moveLoggedAt   time.Time // when this process last logged that it is moving records (entryMoved)
	appendFailedAt time.Time // when appending view.pending to the log last failed
	appendErr      error     // why appending view.pending to the log last failed
	copyFailedAt   time.Time // when copying the log to a node last failed
	markFailedAt   time.Time // when writing a disk marker last failed

	retryPause time.Duration // the latest pause of checkDisksWithRetry; 0 after a successful check
}

const (
	// refreshInterval is the maximum age of a view. An older view is rebuilt, because other
	// registries may have added log entries.
	refreshInterval = 30 * time.Second
	// logTimeout bounds the wait for the log of one node.
	logTimeout = 2 * time.Second
	// startTimeout bounds the wait for known nodes that are not connected yet when a process
	// starts.
	startTimeout = 5 * time.Second
)

func newPlacement(client *elliptics.Client, session *elliptics.Session, group uint32) *placement {
	return &placement{
		client: client, session: session, logSession: session.WithTimeout(logTimeout), group: group,
		logKey: session.Key(topologyKey), sharedLogKey: client.NewSession(group).Key(departuresKey),
		propagationWindow: 3 * client.CheckTimeout(), disconnectTimeout: disconnectTimeout, now: time.Now,
		lock: ctxlock.New(), nodeLogs: make(map[elliptics.BackendRef]topologyLog), log: make(topologyLog),
	}
}

// HasOneNode reports whether a group consists of exactly one node. It returns false if a missing
// node may still hold some of the group's records.
func (s *KV) HasOneNode(group uint32) bool {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if s.client.Wait(ctx, group) != nil {
		return false
	}
	v, err := s.placements[group].view(ctx)
	return err == nil && len(v.backends) == 1 && len(v.missingIDs) == 0 && v.readErr == nil
}

// view returns a view of the current routes. It sends no requests while the routes are unchanged,
// except for a refresh every refreshInterval. It fails if the group must not be used.
func (p *placement) view(ctx context.Context) (*view, error) {
	v, err := p.currentView(ctx)
	if err != nil {
		return v, err
	}
	return v, v.distrust
}

func (p *placement) currentView(ctx context.Context) (*view, error) {
	v := p.current.Load()
	if v != nil && v.routes.Is(p.client.Routes(p.group)) {
		if p.now().Before(v.expires) {
			return v, nil
		}
		if !p.lock.TryLock() {
			return v, nil // Another caller is refreshing the view.
		}
		defer p.lock.Unlock()
		return p.update(ctx, true), context.Cause(ctx)
	}
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if v := p.current.Load(); v != nil && v.routes.Is(p.client.Routes(p.group)) {
		return v, nil // another caller has updated the view
	}
	return p.update(ctx, false), context.Cause(ctx)
}

// refresh reads the logs of all nodes and returns a new view.
func (p *placement) refresh(ctx context.Context) (*view, error) {
	begun := p.now()
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if v := p.current.Load(); v != nil && p.refreshedAt.After(begun) && v.routes.Is(p.client.Routes(p.group)) {
		return v, nil // another caller has read the logs in the meantime
	}
	return p.update(ctx, true), context.Cause(ctx)
}

// viewForRead returns the current view for a read of the given key.
func (p *placement) viewForRead(ctx context.Context, id wire.ID) (*view, error) {
	v, err := p.view(ctx)
	if err != nil {
		return nil, err
	}
	if v.nodesUnknown {
		return nil, fmt.Errorf("could not read the topology log of the group: %w", v.readErr)
	}
	return v, p.checkConnected(v, "read", id)
}

// viewForWrite returns the current view for a write. It first logs any ring change, because other
// registries must be able to see the change before the write.
func (p *placement) viewForWrite(ctx context.Context) (*view, error) {
	v, err := p.view(ctx)
	if err != nil || len(v.pending) == 0 {
		return v, err
	}
	begun := p.now()
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if p.appendFailedAt.After(begun) {
		// Another caller's append to the topology log failed while this caller was waiting for the
		// lock. Return that error, so that the waiting callers do not all retry one after the
		// other.
		return v, p.appendErr
	}
	if v, err = p.recordPending(ctx); err != nil && ctx.Err() == nil {
		p.appendFailedAt, p.appendErr = p.now(), err
	}
	return v, err
}

// recordPending appends the view's pending entries to the topology log, and returns the resulting
// view. Pending entries announce new nodes and ring changes, and must be logged before a write.
// Called with p.lock held.
func (p *placement) recordPending(ctx context.Context) (*view, error) {
	// Read the logs again first, because the apparent ring change may really be a loss of records:
	// new disks come with new ids. p.update then logs the loss (entryLost), which voids all older
	// entries. Only the entries that are still pending afterwards may be logged. An outdated one
	// would be newer than the loss entry, so it would wrongly stay in effect.
	v := p.update(ctx, true)
	readErr := v.readErr
	if p.isUnconfirmed(v, readErr) {
		// No log could be read within logTimeout. The write cannot proceed without the log, so try
		// again with the normal request timeout.
		if readErr = p.readLogs(ctx, p.session, v.backends); readErr == nil || len(p.nodeLogs) > 0 {
			v = p.update(ctx, false)
			readErr = v.readErr
		}
	}
	switch {
	case v.distrust != nil:
		return v, v.distrust
	case p.isUnconfirmed(v, readErr):
		return v, fmt.Errorf("could not read the topology log of the group: %w", readErr)
	case len(v.pending) == 0:
		return v, nil
	case !p.replicated && p.hasOnlySubstitutes(v):
		return v, fmt.Errorf("%w: %w", errOnlySubstitutes, v.missingNodesError())
	}
	return p.record(ctx, v, v.pending...)
}

// isUnconfirmed reports whether the pending entries of v must not be logged yet, because no node's
// topology log could be read. Without the log, every node appears to have just joined. Logging
// these false joins would make the group count as unbalanced.
//
// The result is false if readErr indicates damage or a disk error. Such a log may never become
// readable, so waiting for it could block writes forever. Called with p.lock held.
func (p *placement) isUnconfirmed(v *view, readErr error) bool {
	return len(v.pending) > 0 && len(p.nodeLogs) == 0 && readErr != nil && !kv.IsDamage(readErr) && !errors.Is(readErr, wire.ErrIO)
}

// update builds and stores a new view. If reread is true, it reads the topology log of every node,
// even if that log is cached. Called with p.lock held.
func (p *placement) update(ctx context.Context, reread bool) *view {
	begun := p.now()
	v := p.buildView(ctx, reread)
	first := !p.started && len(v.backends) > 0
	p.started = p.started || first
	if first && !v.balanced {
		// At startup, the client connects to the nodes one after the other. The group may look
		// unbalanced merely because some nodes are not connected yet. Wait for them, and then build
		// the view again.
		wait, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		_ = p.client.Settle(wait) // ignore the error: nodes that are still not connected are treated as missing
		p.ids, p.ringChangedAt = nil, time.Time{}
		v = p.buildView(ctx, reread)
	}
	v, checked := p.checkDisksWithRetry(ctx, v)
	mayBeOutOfSync := (v.readErr != nil || !checked) && !v.syncState.InSync
	if mayBeOutOfSync || v.distrust != nil {
		v.expires = p.now().Add(time.Second)
	}
	if checked {
		p.replicateLog(ctx, v.backends)
	}
	if checked && v.readErr == nil && len(v.backends) > 0 {
		// A single group gets no marker before its first write. A process that merely reads a
		// substitute disk would otherwise make the right disk look wiped.
		isWritten := p.usesMarkers && len(v.pending) == 0
		if p.replicated || isWritten {
			p.markDisks(ctx, v)
		}
		p.lastLog = maps.Clone(p.log)
	}
	if ctx.Err() == nil {
		p.current.Store(v)
		if reread {
			p.refreshedAt = begun
		}
	}
	return v
}

// checkDisksWithRetry repeats checkDisks while a stopping node interrupts it. Such a node closes
// its connections one at a time: the first loss starts a check, but only the last one removes the
// node from the routes. All callers share one backoff, so that a node that stays busy delays them
// only once. Called with p.lock held.
func (p *placement) checkDisksWithRetry(ctx context.Context, v *view) (_ *view, ok bool) {
	v, ok = p.checkDisks(ctx, v)
	for p.isInterrupted(v) && p.retryPause < p.disconnectTimeout {
		p.retryPause = max(time.Millisecond, 10*p.retryPause)
		if sleep.For(ctx, p.retryPause) != nil {
			break
		}
		v, ok = p.checkDisks(ctx, p.buildView(ctx, true))
	}
	if v.readErr == nil {
		p.retryPause = 0
	}
	return v, ok
}

// isInterrupted reports whether v would take the group out of service because of a node that may
// be stopping.
func (p *placement) isInterrupted(v *view) bool {
	outOfService := v.distrust != nil || p.replicated && !v.syncState.InSync
	return outOfService && isDisconnect(v.readErr) && !errors.Is(v.readErr, errWiped)
}

// buildView builds a view by comparing the nodes' topology logs with the current routes. If all is
// true, it also rereads the logs that are cached.
func (p *placement) buildView(ctx context.Context, all bool) *view {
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
	if !slices.Equal(ids, p.ids) {
		p.ringEpoch++
	}
	if len(ids) > 0 && !slices.Equal(ids, p.ids) {
		if p.ids != nil {
			p.ringChangedAt = now
		}
		// Reread all logs, because other registries may have logged the ring change.
		p.ids, all = ids, true
	}
	if p.usesMarkers && !v.routes.Is(p.routes) {
		// The routes change with every new connection, and whenever a server enables a backend.
		// After such a change, even a node with the same ids may have a different disk, so read all
		// logs and markers again.
		p.routes, all = v.routes, true
		p.markers = make(map[elliptics.BackendRef]topologyLog)
	}
	for ref := range p.nodeLogs {
		if all || !slices.Contains(v.backends, ref) {
			delete(p.nodeLogs, ref)
		}
	}
	if len(p.nodeLogs) == 0 {
		p.logsReadAt = now
	}
	session := p.logSession
	if len(p.log) == 0 && !p.replicated {
		session = p.session // Nothing can be served without a log, so wait for a slow node.
	}
	v.readAt = p.logsReadAt
	v.readErr = p.readLogs(ctx, session, v.backends)
	if !p.ringChangedAt.IsZero() {
		v.propagating = max(0, p.propagationWindow-now.Sub(p.ringChangedAt))
	}
	p.evaluate(v, places)
	v.nodesUnknown = p.usesMarkers && len(p.log) == 0 && p.isUnconfirmed(v, v.readErr)
	v.expires = now.Add(refreshInterval)
	for _, left := range []time.Duration{v.propagating, v.dualWrite} {
		if left > 0 {
			v.expires = now.Add(min(v.expires.Sub(now), left+time.Millisecond))
		}
	}
	return v
}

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
