package groups

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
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
	// disconnectTimeout is the constant of the same name, unless a test overrides it.
	disconnectTimeout time.Duration

	current atomic.Pointer[view]

	// lock guards all fields below.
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
	// retryInterval replaces refreshInterval while a failure keeps the group out of service.
	retryInterval = time.Second
	// logTimeout bounds the wait for the log of one node.
	logTimeout = 2 * time.Second
	// startTimeout bounds the wait for known nodes that are not connected yet when a process
	// starts.
	startTimeout = 5 * time.Second
)

func newPlacement(client *elliptics.Client, session *elliptics.Session, group uint32) *placement {
	return &placement{
		client:            client,
		session:           session,
		logSession:        session.WithTimeout(logTimeout),
		group:             group,
		logKey:            session.Key(topologyKey),
		sharedLogKey:      client.NewSession(group).Key(departuresKey),
		now:               time.Now,
		propagationWindow: 3 * client.CheckTimeout(),
		disconnectTimeout: disconnectTimeout,
		lock:              ctxlock.New(),
		log:               make(topologyLog),
		nodeLogs:          make(map[elliptics.BackendRef]topologyLog),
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

// cachedView returns the latest view, or nil if the routes have changed since it was built.
func (p *placement) cachedView() *view {
	v := p.current.Load()
	if v == nil || !v.routes.Is(p.client.Routes(p.group)) {
		return nil
	}
	return v
}

func (p *placement) currentView(ctx context.Context) (*view, error) {
	if v := p.cachedView(); v != nil {
		if p.now().Before(v.expires) {
			return v, nil
		}
		if !p.lock.TryLock() {
			return v, nil // Another caller is refreshing the view.
		}
		defer p.lock.Unlock()
		return p.update(ctx, freshLogs), context.Cause(ctx)
	}
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if v := p.cachedView(); v != nil {
		return v, nil // Another caller has updated the view.
	}
	return p.update(ctx, cachedLogs), context.Cause(ctx)
}

// refresh reads the logs of all nodes and returns a new view.
func (p *placement) refresh(ctx context.Context) (*view, error) {
	begun := p.now()
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if v := p.cachedView(); v != nil && p.refreshedAt.After(begun) {
		return v, nil // Another caller has read the logs in the meantime.
	}
	return p.update(ctx, freshLogs), context.Cause(ctx)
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
	if err != nil {
		return v, err
	}
	if len(v.pending) == 0 {
		return v, nil
	}
	begun := p.now()
	if err := p.lock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.lock.Unlock()
	if p.appendFailedAt.After(begun) {
		// The callers that waited for the lock share one failure, instead of retrying in turn.
		return v, p.appendErr
	}
	v, err = p.recordPending(ctx)
	if err != nil && ctx.Err() == nil {
		p.appendFailedAt = p.now()
		p.appendErr = err
	}
	return v, err
}

// recordPending appends the view's pending entries to the topology log, and returns the resulting
// view. Pending entries announce new nodes and ring changes, and must be logged before a write.
// Called with p.lock held.
func (p *placement) recordPending(ctx context.Context) (*view, error) {
	// The apparent ring change may be a loss of records, because new disks come with new ids. An
	// update logs such a loss first, and discards the pending entries that it voids.
	v := p.update(ctx, freshLogs)
	readErr := v.readErr
	if p.isUnconfirmed(v, readErr) {
		// No log could be read within logTimeout. The write cannot proceed without the log, so try
		// again with the normal request timeout.
		readErr = p.readLogs(ctx, p.session, v.backends)
		if readErr == nil || len(p.nodeLogs) > 0 {
			v = p.update(ctx, cachedLogs)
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
// these false joins would make the group count as unbalanced. Called with p.lock held.
func (p *placement) isUnconfirmed(v *view, readErr error) bool {
	noLogWasRead := readErr != nil && len(p.nodeLogs) == 0
	// A damaged log may never become readable, so waiting for it could block writes forever.
	isPermanent := kv.IsDamage(readErr) || errors.Is(readErr, wire.ErrIO)
	return len(v.pending) > 0 && noLogWasRead && !isPermanent
}
