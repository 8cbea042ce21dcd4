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
