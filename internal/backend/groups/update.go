package groups

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// This file builds a new view from the nodes' logs. Its methods are called with p.lock held.

// logSource says which topology logs are read for a new view.
type logSource int

const (
	cachedLogs logSource = iota // only the logs that are not cached
	freshLogs                   // the logs of all nodes
)

// update builds a new view, and makes it the current one unless ctx has ended.
func (p *placement) update(ctx context.Context, source logSource) *view {
	begun := p.now()
	v := p.buildView(ctx, source)
	if !p.started && len(v.backends) > 0 {
		p.started = true
		if !v.balanced {
			p.awaitConnections(ctx)
			v = p.buildView(ctx, source)
		}
	}
	v, disksChecked := p.checkDisksWithRetry(ctx, v)
	isComplete := disksChecked && v.readErr == nil
	mayBeOutOfSync := !isComplete && !v.syncState.InSync
	if mayBeOutOfSync || v.distrust != nil {
		v.expires = p.now().Add(retryInterval)
	}
	if disksChecked {
		p.replicateLog(ctx, v.backends)
	}
	if isComplete && len(v.backends) > 0 {
		p.rememberDisks(ctx, v)
	}
	if ctx.Err() != nil {
		return v
	}
	p.current.Store(v)
	if source == freshLogs {
		p.refreshedAt = begun
	}
	return v
}

// awaitConnections waits at startup until the client has tried every node. It forgets the partial
// ring, so that the later connections do not count as a ring change.
func (p *placement) awaitConnections(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	_ = p.client.Settle(ctx) // A node that is still not connected counts as missing.
	p.ids = nil
	p.ringChangedAt = time.Time{}
}

// rememberDisks saves what checkDisks needs to notice a wiped or replaced disk later.
func (p *placement) rememberDisks(ctx context.Context, v *view) {
	// A single group gets no marker before its first write. A process that merely reads a
	// substitute disk would otherwise make the right disk look wiped.
	isWritten := p.usesMarkers && len(v.pending) == 0
	if p.replicated || isWritten {
		p.markDisks(ctx, v)
	}
	p.lastLog = maps.Clone(p.log)
}

// checkDisksWithRetry repeats checkDisks while a stopping node interrupts it. Such a node closes
// its connections one at a time: the first loss starts a check, but only the last one removes the
// node from the routes. All callers share one backoff, so that a node that stays busy delays them
// only once.
func (p *placement) checkDisksWithRetry(ctx context.Context, v *view) (_ *view, ok bool) {
	v, ok = p.checkDisks(ctx, v)
	for p.isInterrupted(v) && p.retryPause < p.disconnectTimeout {
		p.retryPause = max(time.Millisecond, 10*p.retryPause)
		if sleep.For(ctx, p.retryPause) != nil {
			break
		}
		v, ok = p.checkDisks(ctx, p.buildView(ctx, freshLogs))
	}
	if v.readErr == nil {
		p.retryPause = 0
	}
	return v, ok
}

// isInterrupted reports whether v would take the group out of service because of a node that may
// be stopping.
func (p *placement) isInterrupted(v *view) bool {
	outOfQuorum := p.replicated && !v.syncState.InSync
	outOfService := outOfQuorum || v.distrust != nil
	return outOfService && isDisconnect(v.readErr) && !errors.Is(v.readErr, errWiped)
}

// buildView compares the nodes' topology logs with the current routes.
func (p *placement) buildView(ctx context.Context, source logSource) *view {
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
	p.observeRing(ids, now)
	p.observeRoutes(v)
	if source == freshLogs {
		clear(p.nodeLogs)
	}
	if len(p.nodeLogs) == 0 {
		p.logsReadAt = now
	}
	session := p.logSession
	if len(p.log) == 0 && p.usesMarkers && !p.replicated {
		session = p.session // Nothing can be served without a log, so wait for a slow node.
	}
	v.readAt = p.logsReadAt
	v.readErr = p.readLogs(ctx, session, v.backends)
	if !p.ringChangedAt.IsZero() {
		v.propagating = max(0, p.propagationWindow-now.Sub(p.ringChangedAt))
	}
	p.evaluate(v, places)
	v.nodesUnknown = p.usesMarkers && len(p.log) == 0 && p.isUnconfirmed(v, v.readErr)
	v.expires = now.Add(v.lifetime())
	return v
}

// observeRing notes a change of the connected ids. It then discards the cached logs, because other
// registries may have logged the change.
func (p *placement) observeRing(ids []wire.ID, now time.Time) {
	if slices.Equal(ids, p.ids) {
		return
	}
	p.ringEpoch++
	if len(ids) == 0 {
		return // Nothing can be written with an empty ring.
	}
	if p.ids != nil {
		p.ringChangedAt = now
	}
	p.ids = ids
	clear(p.nodeLogs)
}

// observeRoutes discards the cached logs and markers that the routes of v make unreliable.
func (p *placement) observeRoutes(v *view) {
	if p.usesMarkers && !v.routes.Is(p.routes) {
		// The routes change with every new connection, and whenever a server enables a backend.
		// Even a node with the same ids may then have a different disk.
		p.routes = v.routes
		p.markers = make(map[elliptics.BackendRef]topologyLog)
		clear(p.nodeLogs)
	}
	maps.DeleteFunc(p.nodeLogs, func(ref elliptics.BackendRef, _ topologyLog) bool {
		return !slices.Contains(v.backends, ref)
	})
}

// lifetime returns the time until the next refresh, or until just after a window of the view ends.
func (v *view) lifetime() time.Duration {
	lifetime := refreshInterval
	for _, remaining := range []time.Duration{v.propagating, v.dualWrite} {
		if remaining > 0 {
			lifetime = min(lifetime, remaining+time.Millisecond)
		}
	}
	return lifetime
}
