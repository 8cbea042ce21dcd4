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
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A group is in sync if the topology log on a connected node has a valid in-sync entry
// (inSyncPrefix). The entry is valid if it names one of that node's own ids, and is newer than the
// latest loss entry (entryLost). Because an in-sync entry names an id, a copy of the entry has no
// effect on a node with other ids.
//
// A process appends a loss entry in two cases:
//
//   - A node was wiped but kept its ids. Its disk marker is then missing (markers.go), and the
//     topology remains valid.
//   - All nodes have new disks with new ids. None of them has the log, and the old topology is
//     discarded.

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

// knownSyncState returns the sync state of the view, or an error if the state is unknown. The
// caller passes the error of the call that returned v.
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

// syncMark holds the name prefixes of the topology log entries that set one flag of kv.SyncState,
// either InSync or Bootstrap. Setting the flag is called marking a group.
//
// A new store marks its groups in two phases. The first phase only sets the flag on each group,
// using initialPrefix. The second phase marks each group again, using prefix, and stores the number
// of marked groups in the entry. Because the prefixes differ, a slow process that is still in the
// first phase cannot overwrite that number.
type syncMark struct{ initialPrefix, prefix string }

var (
	inSyncMark    = syncMark{initialSyncPrefix, inSyncPrefix}
	bootstrapMark = syncMark{initialBootstrapPrefix, bootstrapPrefix}
)

// mark sets the flag m (in sync or bootstrap) on the connected nodes. count is the number of marked
// groups, or 0 while a new store is still marking them (see syncMark). lostAt is the time of the
// last loss of records that the caller knows of (kv.SyncState.LostAt). If the group has lost
// records since then, mark fails with kv.ErrStale.
func (p *placement) mark(ctx context.Context, lostAt format.Timestamp, m syncMark, count int) error {
	if _, err := p.viewForWrite(ctx); err != nil {
		return err
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	switch v := p.update(ctx, true); {
	case v.readErr != nil || len(v.backends) == 0:
		return v.checkBalanced()
	case v.syncState.LostAt != lostAt:
		return kv.ErrStale
	default:
		err := errors.Join(p.append(ctx, v.backends, p.logKey, topologyKey, p.markEntries(v, m, count))...)
		if err != nil {
			return fmt.Errorf("could not record the sync state of the group: %w", err)
		}
		p.update(ctx, false)
		return ctx.Err()
	}
}

// syncState derives the group's sync state from the logs of the connected nodes. If a node cannot
// be read, syncState returns the previous state, provided that the connections are unchanged. If
// they have changed, it returns the zero state (not in sync), because a node that has reconnected
// may have been wiped. Called with p.lock held.
func (p *placement) syncState(v *view) (state kv.SyncState) {
	if v.readErr != nil {
		if last := p.current.Load(); last != nil && last.routes.Is(v.routes) {
			return last.syncState
		}
		return state
	}
	for _, nodeLog := range p.nodeLogs {
		state.LostAt = max(state.LostAt, nodeLog[entryLost].Timestamp)
	}
	state.InSync, state.GroupCount = p.readMark(v, inSyncMark, state.LostAt)
	state.Bootstrap, state.BootstrapCount = p.readMark(v, bootstrapMark, state.LostAt)
	if state.GroupCount == 0 {
		state.GroupCount, _ = strconv.Atoi(string(p.log[entryGroupCount].Value))
	}
	return state
}

// readMark reports whether the flag m (in sync or bootstrap) was set on a connected node after
// lostAt. count is the number of marked groups that was last stored with the flag, or 0 if none was
// stored (see syncMark). Called with p.lock held.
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

// markEntries returns the topology log entries that set the flag m (in sync or bootstrap) on the
// connected nodes. Their value is count: the number of marked groups, or 0 while a new store is
// still marking them (see syncMark). Called with p.lock held.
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
	if p.replicated && v.readErr == nil && len(v.backends) > 0 {
		var proof, entries []format.ListEntry
		proof, v.readErr = p.findWiped(ctx, v)
		switch {
		case v.readErr != nil:
		case len(proof) > 0:
			entries = p.wipeEntries(proof)
		case !p.hasNewLossEntry() && p.hasNewDisks(ctx):
			// Give the loss entry the time at which the logs were read, not the current time. Since
			// then, another process may have recorded the same loss and marked the group as in sync
			// again. A loss entry with a later time would void that process's in-sync entry.
			entries = []format.ListEntry{p.entryAt(p.logsReadAt, entryLost, "")}
		}
		if len(entries) > 0 {
			// Discard the current view now, so that its outdated sync state is not used even if ctx
			// is canceled.
			p.current.Store(nil)
			errs := p.append(ctx, v.backends, p.logKey, topologyKey, entries)
			if !slices.Contains(errs, nil) {
				if len(proof) > 0 {
					v.readErr = fmt.Errorf("a node has lost its records, and the loss could not be recorded: %w", errs[0])
				}
				return v, false
			}
			v = p.buildView(ctx, false)
		}
	}
	v.syncState = p.syncState(v)
	return v, !p.replicated || v.readErr == nil
}

// hasNewLossEntry reports whether another process has recorded a loss since p.lastLog was read.
func (p *placement) hasNewLossEntry() bool {
	var lost format.Timestamp
	for _, nodeLog := range p.nodeLogs {
		lost = max(lost, nodeLog[entryLost].Timestamp)
	}
	return lost != 0 && lost != p.lastLog[entryLost].Timestamp
}

// hasNewDisks reports whether all nodes have new disks. That is the case if no node has any of the
// log entries that this process has read before. Newer entries prove nothing, because other
// processes may already have written to the new disks. If this process has never read the log,
// hasNewDisks checks whether the group is empty instead. Called with p.lock held.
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
