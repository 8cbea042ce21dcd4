package quorum

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Quorum replication relies on the fact that any two majorities share a group, so that this group has seen both
// operations. The guarantee breaks if the shared group loses its records. A group that has lost records still
// accepts writes, but its answers and votes do not count toward a quorum until package check has backfilled the
// group.

// ErrBackfilling is the error of a group whose answers do not count toward a quorum because the group is not in
// sync. Callers put the group before this error's text, as in "group 2 has a new or wiped disk, and ...".
var ErrBackfilling = errors.New("has a new or wiped disk, and is not part of the quorum until it is backfilled")

// syncState returns the sync state of group i. A single group is always treated as in sync, because there is no
// other group to backfill it from.
func (gs *Groups) syncState(ctx context.Context, i int) (kv.SyncState, error) {
	if !gs.tracksSync() {
		return kv.SyncState{InSync: true}, nil
	}
	return gs.tracker.SyncState(ctx, gs.IDs[i])
}

// refreshSyncState is like syncState, but reads the state from the servers.
func (gs *Groups) refreshSyncState(ctx context.Context, i int) (kv.SyncState, error) {
	if !gs.tracksSync() {
		return kv.SyncState{InSync: true}, nil
	}
	return gs.tracker.RefreshSyncState(ctx, gs.IDs[i])
}

func (gs *Groups) tracksSync() bool { return gs.tracker != nil && len(gs.IDs) > 1 }

// readWithSyncState calls the callback "read" for group i, and also returns the sync state that applies to the
// result. The group may be wiped or backfilled during the read, so readWithSyncState compares the group's states
// before and after the read.
func readWithSyncState[T any](ctx context.Context, gs *Groups, i int, read func(ctx context.Context, group uint32) (T, error)) (v T, state kv.SyncState, err error) {
	before, unknown := gs.syncState(ctx, i)
	if v, err = read(ctx, gs.IDs[i]); err != nil {
		return v, state, err
	}
	state, err = gs.syncState(ctx, i)
	if unknown == nil && before != state && state.InSync {
		if before.LostAt == state.LostAt && !before.InSync { // the backfill ended during the read, so read again
			return readWithSyncState(ctx, gs, i, read)
		}
		state.InSync = before.LostAt == state.LostAt
	}
	return v, state, err
}

// EnoughInSync reports whether the given groups together are guaranteed to have every acknowledged write. That is
// the case if the number of given groups that are in sync is at least half the number of all groups, rounded up. If
// no sync state was recorded yet, as in a new store or a store written by an early version of this program, every
// group is trusted.
func (gs *Groups) EnoughInSync(groups []kv.SyncState) bool {
	groupCount, inSync := int(gs.groupCount.Load()), 0
	for _, state := range groups {
		if state.GroupCount > groupCount {
			groupCount = state.GroupCount
			gs.groupCount.Store(int32(groupCount))
		}
		if state.InSync {
			inSync++
		}
	}
	return inSync >= neededInSync(groupCount, len(gs.IDs))
}

// neededInSync returns how many groups of a read quorum must be in sync so that every acknowledged write has
// reached at least one of these groups. The arguments are SyncState.GroupCount and the number of groups that are
// currently configured.
func neededInSync(groupCount, configured int) int {
	n := min(groupCount, configured)
	return n - n/2
}

// refreshQuorum refreshes the state of the groups that are not in sync, and reports whether enough
// groups are in sync now.
func (gs *Groups) refreshQuorum(ctx context.Context) bool {
	var known []kv.SyncState
	for i := range gs.IDs {
		state, err := gs.syncState(ctx, i)
		if err == nil && !state.InSync {
			state, err = gs.refreshSyncState(ctx, i)
		}
		if err == nil {
			known = append(known, state)
		}
	}
	return gs.EnoughInSync(known)
}

// answersInSync applies EnoughInSync to the groups that have answered.
func answersInSync[T any](gs *Groups, answers []Answer[T]) bool {
	syncStates := make([]kv.SyncState, 0, 5) // a constant capacity keeps the slice on the stack
	for _, a := range answers {
		syncStates = append(syncStates, a.syncState)
	}
	return gs.EnoughInSync(syncStates)
}

// SyncStates returns the cached sync state of each group. The second result is false if, according to the cache,
// the groups were never marked as in sync. Every group must be connected.
func (gs *Groups) SyncStates(ctx context.Context) (all map[uint32]kv.SyncState, initialized bool, err error) {
	return gs.syncStates(ctx, gs.syncState)
}

// RefreshSyncStates is like SyncStates, but reads the states from the servers.
func (gs *Groups) RefreshSyncStates(ctx context.Context) (all map[uint32]kv.SyncState, initialized bool, err error) {
	return gs.syncStates(ctx, gs.refreshSyncState)
}

func (gs *Groups) syncStates(ctx context.Context, syncState func(ctx context.Context, i int) (kv.SyncState, error)) (all map[uint32]kv.SyncState, initialized bool, err error) {
	all = make(map[uint32]kv.SyncState)
	for i, g := range gs.IDs {
		if all[g], err = syncState(ctx, i); err != nil {
			return nil, false, fmt.Errorf("group %d: %w", g, err)
		}
		initialized = initialized || all[g].GroupCount > 0
	}
	return all, initialized || !gs.tracksSync(), nil
}

// MarkInSync marks groups as in sync, and skips the groups that already have the given count. It fails with
// ErrStale if a group has lost records since its state was read.
func (gs *Groups) MarkInSync(ctx context.Context, groups map[uint32]kv.SyncState, groupCount int) error {
	for g, state := range groups {
		if state.InSync && state.GroupCount == groupCount {
			continue
		}
		if err := gs.tracker.MarkInSync(ctx, g, state.LostAt, groupCount); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// checkInSync returns an error that wraps ErrDegraded while any group is not in sync.
func (gs *Groups) checkInSync(ctx context.Context) error {
	all, initialized, err := gs.SyncStates(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", err, kv.ErrDegraded)
	}
	for _, g := range gs.IDs {
		if initialized && !all[g].InSync {
			return fmt.Errorf("group %d %w: %w", g, ErrBackfilling, kv.ErrDegraded)
		}
	}
	return nil
}

// CheckHealthy returns nil if all groups are in sync and have no misplaced records, so that a "not found" answer
// can be trusted. Otherwise it returns an error that wraps ErrDegraded. Callers must call CheckHealthy before they
// remove or repair anything.
func (gs *Groups) CheckHealthy(ctx context.Context) error {
	if err := gs.checkInSync(ctx); err != nil {
		return err
	}
	p, ok := gs.Store.(kv.Placer)
	if !ok {
		return nil
	}
	for _, g := range gs.IDs {
		if err := p.CheckBalanced(ctx, g); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}
