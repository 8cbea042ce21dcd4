package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A quorum read sees every acknowledged write, because any two majorities share a group. That
// guarantee breaks if the shared group loses its records. Such a group still accepts writes, but
// its answers and votes do not count toward a quorum until it is backfilled (see
// internal/store/check).

// ErrBackfilling is the error of a group whose answers do not count toward a quorum because the
// group is not in sync. Callers put the group before this error's text, as in "group 2 has a new or
// wiped disk, and ...".
var ErrBackfilling = errors.New("has a new or wiped disk, and is not part of the quorum until it is backfilled")

// syncState returns the sync state of group i. A single group is always treated as in sync, because
// there is no other group to backfill it from.
func (gs *Groups) syncState(ctx context.Context, i int) (kv.SyncState, error) {
	if !gs.tracksSync() {
		return kv.SyncState{InSync: true}, nil
	}
	state, err := gs.tracker.SyncState(ctx, gs.IDs[i])
	gs.observeSyncState(state)
	return state, err
}

// refreshSyncState is like syncState, but reads the state from the servers.
func (gs *Groups) refreshSyncState(ctx context.Context, i int) (kv.SyncState, error) {
	if !gs.tracksSync() {
		return kv.SyncState{InSync: true}, nil
	}
	state, err := gs.tracker.RefreshSyncState(ctx, gs.IDs[i])
	gs.observeSyncState(state)
	return state, err
}

// observeSyncState remembers the largest GroupCount and BootstrapCount (see kv.SyncState) that any
// group has reported. These counts determine which groups belong to a quorum, so a later read needs
// them even if the group that reported them is unreachable by then.
func (gs *Groups) observeSyncState(state kv.SyncState) {
	raise(&gs.groupCount, int32(state.GroupCount))
	raise(&gs.bootstrapCount, int32(state.BootstrapCount))
}

func raise(value *atomic.Int32, to int32) {
	for old := value.Load(); old < to && !value.CompareAndSwap(old, to); old = value.Load() {
	}
}

// trust returns the rule for which groups count toward a quorum, based on all sync states that this
// process has seen.
func (gs *Groups) trust() trust {
	return trust{groupCount: int(gs.groupCount.Load()), bootstrapCount: int(gs.bootstrapCount.Load())}
}

func (gs *Groups) tracksSync() bool { return gs.tracker != nil && len(gs.IDs) > 1 }

// readWithSyncState calls read for group i, and returns the result together with the group's sync
// state. It checks the state both before and after the read, because the group may be wiped or
// backfilled in between. The returned state is in sync only if the group had all its records during
// the entire read.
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
	return gs.trust().enough(known, len(gs.IDs))
}

// answersInSync reports whether enough of the answering groups are in sync that, together, they
// have every acknowledged write.
func answersInSync[T any](gs *Groups, answers []Answer[T]) bool {
	syncStates := make([]kv.SyncState, 0, 5) // a constant capacity keeps the slice on the stack
	for _, a := range answers {
		syncStates = append(syncStates, a.syncState)
	}
	return gs.trust().enough(syncStates, len(gs.IDs))
}

// SyncStates returns the cached sync state of each group. Every group must be connected.
func (gs *Groups) SyncStates(ctx context.Context) (SyncStates, error) {
	return gs.syncStates(ctx, gs.syncState)
}

// RefreshSyncStates is like SyncStates, but reads the states from the servers.
func (gs *Groups) RefreshSyncStates(ctx context.Context) (SyncStates, error) {
	return gs.syncStates(ctx, gs.refreshSyncState)
}

func (gs *Groups) syncStates(ctx context.Context, syncState func(ctx context.Context, i int) (kv.SyncState, error)) (all SyncStates, err error) {
	all = make(SyncStates)
	for i, g := range gs.IDs {
		if all[g], err = syncState(ctx, i); err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
	}
	return all, nil
}

// MarkInSync marks the given groups as in sync. In each of them, it also stores groupCount, the
// number of groups in the store. It skips a group that already has the mark and that count. It
// fails with ErrStale if a group has lost records since its state was read.
//
// The first marking of a store takes two passes. As soon as readers see a nonzero count, they trust
// only the marked groups. MarkInSync therefore marks every group with a count of 0 first, and
// stores groupCount afterwards. An interruption then cannot exclude an intact group from the
// quorum.
func (gs *Groups) MarkInSync(ctx context.Context, groups SyncStates, groupCount int) error {
	if !gs.tracksSync() {
		return nil
	}
	if gs.isEmptied(groups) {
		return errEmptied
	}
	counts := []int{groupCount}
	if groups.GroupCount() == 0 {
		counts = []int{0, groupCount}
	}
	for _, count := range counts {
		for g, state := range groups {
			if state.InSync && state.GroupCount == count {
				continue
			}
			if err := gs.tracker.MarkInSync(ctx, g, state.LostAt, count); err != nil {
				return fmt.Errorf("group %d: %w", g, err)
			}
		}
	}
	return nil
}

var errEmptied = errors.New("all groups have new or wiped disks: mount the old disks, or restart the registry to use the new ones")

// isEmptied reports whether every group has lost its records since this process saw a store in the
// groups. They then look like a new store, which a process that knows better must not serve.
func (gs *Groups) isEmptied(groups SyncStates) bool {
	for _, state := range groups {
		if state.LostAt == 0 {
			return false
		}
	}
	return len(groups) == len(gs.IDs) && trustOf(groups.list()...) == trust{} && gs.trust().groupCount > 0
}

// checkInSync returns an error that wraps ErrDegraded while any group is not in sync.
func (gs *Groups) checkInSync(ctx context.Context) error {
	all, err := gs.SyncStates(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", err, kv.ErrDegraded)
	}
	if groups := all.OutOfSync(); len(groups) > 0 {
		return fmt.Errorf("group %d %w: %w", groups[0], ErrBackfilling, kv.ErrDegraded)
	}
	return nil
}

// CheckHealthy returns nil if a "not found" answer can be trusted. That requires that enough groups
// are listed, that all of them are in sync, and that none has misplaced records (see kv.Placer).
// Otherwise it returns an error that wraps ErrDegraded. Callers must call CheckHealthy before they
// remove or repair anything.
func (gs *Groups) CheckHealthy(ctx context.Context) error {
	if gs.Properties.Subset {
		return kv.ErrSubset
	}
	if err := gs.CheckListed(ctx); err != nil {
		return err
	}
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
