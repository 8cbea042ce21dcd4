package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A group is in sync if it still has every write that it has acknowledged. The topology log records
// that with an in-sync entry (inSyncPrefix) for each node. One valid entry on a connected node is
// enough. An entry is valid if it meets two conditions:
//
//   - It is newer than the latest loss entry (entryLost).
//   - It names an id of the node on which it is stored. Copying the log to a node with other ids
//     therefore does not make that node count as in sync.
//
// A process appends a loss entry in three cases:
//
//   - A node was wiped but kept its ids. Its disk marker is then missing (markers.go), and the
//     topology remains valid.
//   - All nodes have other disks, with other ids, and the old topology is discarded. The disks may
//     be new, or they may return after the nodes have run without them. Returning disks lack the
//     writes that their substitutes have acknowledged, so they need a backfill too. If they
//     return beside their substitutes, the loss is canceled (returned.go).
//   - The operator declares that the missing nodes are lost permanently (KV.MarkLost).

// SyncState implements kv.SyncTracker.
func (s *KV) SyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	v, err := s.placements[group].view(ctx)
	return v.knownSyncState(group, err)
}

// RefreshSyncState implements kv.SyncTracker.
func (s *KV) RefreshSyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	v, err := s.placements[group].refresh(ctx)
	return v.knownSyncState(group, err)
}

// knownSyncState returns the sync state of the view, or an error if the state is unknown. err is
// the error that was returned together with v. If it is not nil, knownSyncState returns it.
func (v *view) knownSyncState(group uint32, err error) (state kv.SyncState, _ error) {
	if err == nil && len(v.backends) == 0 {
		err = &elliptics.Error{Op: "read", Group: group, Err: elliptics.ErrNoRoute}
	}
	if err == nil && !v.syncState.InSync {
		// If a node could not be read, the state is unknown, because that node may have an in-sync
		// entry.
		err = v.readErr
	}
	if err != nil {
		return state, err
	}
	return v.syncState, nil
}

// MarkInSync implements kv.SyncTracker.
func (s *KV) MarkInSync(ctx context.Context, group uint32, lostAt format.Timestamp, groupCount int) error {
	return s.placements[group].mark(ctx, lostAt, inSyncMark, groupCount)
}

// MarkBootstrap implements kv.SyncTracker.
func (s *KV) MarkBootstrap(ctx context.Context, group uint32, lostAt format.Timestamp, count int) error {
	err := s.placements[group].mark(ctx, lostAt, bootstrapMark, count)
	s.Wrote(ctx, group, nil, err) // if the disk is full, record that now, because no later write would reveal it
	return err
}

// syncMark stands for one flag of kv.SyncState, either InSync or Bootstrap. It holds the name
// prefixes of the topology log entries that set the flag. To mark a group is to set the flag on it.
//
// A new store marks its groups in two phases:
//
//  1. It sets the flag on each group, with entries whose names start with initialPrefix.
//  2. It writes a second set of entries, whose names start with prefix. These entries also store
//     how many groups were marked.
//
// The names differ so that a slow process that is still in phase 1 cannot overwrite that number.
type syncMark struct{ initialPrefix, prefix string }

var (
	inSyncMark    = syncMark{initialSyncPrefix, inSyncPrefix}
	bootstrapMark = syncMark{initialBootstrapPrefix, bootstrapPrefix}
)

// mark sets the flag m (in sync or bootstrap) on the group's connected nodes. It stores count, the
// number of marked groups, with the flag. In a new store, count is 0 during the first phase (see
// syncMark).
//
// lostAt is the group's kv.SyncState.LostAt as the caller last saw it. If the group has lost
// records since then, mark fails with kv.ErrStale.
func (p *placement) mark(ctx context.Context, lostAt format.Timestamp, m syncMark, count int) error {
	if _, err := p.viewForWrite(ctx); err != nil {
		return err
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	switch v := p.update(ctx, freshLogs); {
	case v.readErr != nil || len(v.backends) == 0:
		return v.checkBalanced()
	case v.syncState.LostAt != lostAt:
		return kv.ErrStale
	default:
		err := errors.Join(p.append(ctx, v.backends, p.logKey, topologyKey, p.markEntries(v, m, count))...)
		if err != nil {
			return fmt.Errorf("could not record the sync state of the group: %w", err)
		}
		p.update(ctx, cachedLogs)
		return ctx.Err()
	}
}

// syncState derives the group's sync state from the logs of the connected nodes. Called with p.lock
// held.
//
// If a node cannot be read, the previous state stays in effect, but only while the connections are
// unchanged. After a change, the result is the zero state (not in sync), because a node that has
// reconnected may have been wiped.
func (p *placement) syncState(v *view) (state kv.SyncState) {
	if v.readErr != nil {
		if last := p.current.Load(); last != nil && last.routes.Is(v.routes) {
			return last.syncState
		}
		return state
	}
	state.LostAt = p.connectedLoss()
	state.InSync, state.GroupCount = p.readMark(v, inSyncMark, state.LostAt)
	state.Bootstrap, state.BootstrapCount = p.readMark(v, bootstrapMark, state.LostAt)
	if state.GroupCount == 0 {
		state.GroupCount, _ = strconv.Atoi(string(p.log[entryGroupCount].Value))
	}
	return state
}

// readMark reports whether a connected node has an entry that sets the flag m (in sync or
// bootstrap). It ignores entries from before lostAt. count is the number of marked groups according
// to the newest entry, or 0 if there are only entries of the first phase (see syncMark). Called
// with p.lock held.
func (p *placement) readMark(v *view, m syncMark, lostAt format.Timestamp) (marked bool, count int) {
	newest := lostAt
	for _, pl := range v.routes.Places() {
		nodeLog := p.nodeLogs[pl.Backend]
		marked = marked || nodeLog[m.initialPrefix+idEntry(pl.ID)].Timestamp > lostAt
		if e := nodeLog[m.prefix+idEntry(pl.ID)]; e.Timestamp > newest {
			marked, newest = true, e.Timestamp
			count, _ = strconv.Atoi(string(e.Value))
		}
	}
	return marked, count
}

// markEntries returns the topology log entries that set the flag m (in sync or bootstrap), one for
// each connected node. Each entry stores count, the number of marked groups. A count of 0 selects
// the entries of the first phase (see syncMark). Called with p.lock held.
func (p *placement) markEntries(v *view, m syncMark, count int) (entries []format.ListEntry) {
	prefix := m.prefix
	if count == 0 {
		prefix = m.initialPrefix
	}
	for _, id := range v.firstIDs() {
		entries = append(entries, p.entry(prefix+idEntry(id), strconv.Itoa(count)))
	}
	return entries
}

// checkDisks looks for nodes that have lost their records, and records such a loss in the topology
// log. It returns the resulting view with its sync state. ok is false if there may be a loss that
// is not in the log yet. The caller must then not copy the log to any node, because the copy could
// hide the loss. Called with p.lock held.
func (p *placement) checkDisks(ctx context.Context, v *view) (_ *view, ok bool) {
	if !p.replicated && p.usesMarkers {
		p.checkSingleGroup(ctx, v)
	}
	if p.replicated && v.readErr == nil {
		v = p.cancelLoss(ctx, v)
	}
	if p.replicated && v.readErr == nil && len(v.backends) > 0 {
		var proof, entries []format.ListEntry
		proof, v.readErr = p.findWiped(ctx, v)
		switch {
		case v.readErr != nil:
		case len(proof) > 0:
			entries = p.wipeEntries(proof)
		case !p.hasNewLossEntry() && p.hasNewDisks(ctx):
			entries = p.replacementEntries()
		}
		if len(entries) > 0 {
			// The cached view's sync state is now outdated, so discard the view here. update
			// normally replaces it, but does not if ctx is canceled.
			p.current.Store(nil)
			errs := p.append(ctx, v.backends, p.logKey, topologyKey, entries)
			if !slices.Contains(errs, nil) {
				if len(proof) > 0 {
					v.readErr = fmt.Errorf("a node has lost its records, and the loss could not be recorded: %w", errs[0])
				}
				return v, false
			}
			v = p.buildView(ctx, cachedLogs)
		}
	}
	v.syncState = p.syncState(v)
	return v, !p.replicated || v.readErr == nil
}

// replacementEntries returns the log entries that record that all nodes have other disks. Called
// with p.lock held.
func (p *placement) replacementEntries() []format.ListEntry {
	// Backdate the loss entry to the time at which the logs were read. Since that read, another
	// process may have recorded the same loss, and then marked the group as in sync again. A loss
	// entry with the current time would void that in-sync entry.
	loss := p.entryAt(p.logsReadAt, entryLost, strconv.FormatInt(int64(p.log.newest()), 10))
	// A returning disk knows the number of groups, which must outlive the loss (entryGroupCount).
	var count format.ListEntry
	for _, nodeLog := range p.nodeLogs {
		for name, e := range nodeLog {
			hasCount := name == entryGroupCount || strings.HasPrefix(name, inSyncPrefix)
			if hasCount && e.Timestamp > count.Timestamp {
				count = e
			}
		}
	}
	if count.Timestamp == 0 {
		return []format.ListEntry{loss}
	}
	count.Name = entryGroupCount
	count.Timestamp = loss.Timestamp + 1
	return []format.ListEntry{loss, count}
}

// hasNewLossEntry reports whether another process has recorded a loss since p.lastLog was read. An
// older loss entry belongs to a disk that has returned.
func (p *placement) hasNewLossEntry() bool {
	return p.connectedLoss() > p.lastLog[entryLost].Timestamp
}

// connectedLoss returns the timestamp of the latest loss entry on any connected node, or 0.
func (p *placement) connectedLoss() (lost format.Timestamp) {
	for _, nodeLog := range p.nodeLogs {
		lost = max(lost, nodeLog[entryLost].Timestamp)
	}
	return lost
}

// hasNewDisks reports whether all nodes have new disks. The disks count as new if no node has any
// of the log entries that this process has read before (p.lastLog). A test for empty logs would not
// work, because other processes may already have written to the new disks.
//
// If this process has never read the log, the disks count as new if the group has neither a log nor
// any records. Called with p.lock held.
func (p *placement) hasNewDisks(ctx context.Context) bool {
	hasLog := false
	for _, nodeLog := range p.nodeLogs {
		for name, e := range nodeLog {
			hasLog = true
			if p.lastLog[name].Timestamp == e.Timestamp {
				return false
			}
		}
	}
	return len(p.lastLog) > 0 || !hasLog && p.isEmpty(ctx)
}

// discardBeforeLoss removes from p.log the entries that are older than the latest entryLost entry.
// Such entries can be present even on a new disk, if another process did not know of the loss and
// copied them there. Called with p.lock held.
func (p *placement) discardBeforeLoss() {
	lost := p.log[entryLost].Timestamp
	maps.DeleteFunc(p.log, func(_ string, e format.ListEntry) bool { return e.Timestamp < lost })
}

// isEmpty reports whether the group has no records. A missing topology log does not prove that the
// group is empty, because the data directory of a standalone registry has records but no topology
// log.
func (p *placement) isEmpty(ctx context.Context) bool {
	for e, err := range p.session.Iterate(ctx, p.group, elliptics.Iteration{}) {
		if err != nil || e.UserFlags != format.FlagsRoutes {
			return false
		}
	}
	return ctx.Err() == nil
}
