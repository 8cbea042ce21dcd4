package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Bootstrapping detects lost records in a new store whose groups are not marked as in sync yet.
// That marking must wait until all groups are reachable, because an unreachable group may hold the
// data of an existing store. Writes need only a majority, so they can begin earlier.
//
// Before the first write, a process therefore sets the flag kv.SyncState.Bootstrap in the groups
// that it can reach. A group that is wiped afterwards loses the flag, and an empty group that
// appears later never had it. Both stay out of the quorum until they are backfilled.
//
// If a group that appears later does hold an existing store, it reports a nonzero
// kv.SyncState.GroupCount. From then on the flags are ignored, and only groups that are marked as
// in sync count toward a quorum.

// ensureBootstrapped sets kv.SyncState.Bootstrap in the reachable groups of a new store before the
// first write. A group that later loses its records also loses this flag, so the loss can be
// detected. ensureBootstrapped does nothing if the flags are already set.
func (gs *Groups) ensureBootstrapped(ctx context.Context) error {
	if !gs.tracksSync() || gs.groupCount.Load() > 0 || gs.bootstrapped.Load() {
		return nil
	}
	if err := gs.bootstrapping.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	defer gs.bootstrapping.Release(1)
	if gs.bootstrapped.Load() {
		return nil
	}
	// Processes that start together each record that a group is empty, which outdates the state
	// that the others have read.
	const retries = 3
	err := gs.bootstrap(ctx)
	for i := 0; i < retries && errors.Is(err, kv.ErrStale); i++ {
		err = gs.bootstrap(ctx)
	}
	gs.bootstrapped.Store(err == nil)
	return err
}

func (gs *Groups) bootstrap(ctx context.Context) error {
	states, errs := make([]kv.SyncState, len(gs.IDs)), make([]error, len(gs.IDs))
	// step calls f concurrently for each group that has not failed in an earlier step. It returns
	// an error unless f succeeds for a quorum of the groups.
	step := func(f func(i int) error) error {
		var all sync.WaitGroup
		for i := range errs {
			if errs[i] == nil {
				all.Go(func() { errs[i] = f(i) })
			}
		}
		all.Wait()
		if ok := countNil(errs); ok < gs.Need {
			return gs.quorumError(ctx, &gs.counts.writeFailures, ok, errs)
		}
		return nil
	}
	mark := func(i, count int) error { return gs.tracker.MarkBootstrap(ctx, gs.IDs[i], states[i].LostAt, count) }

	err := step(func(i int) (err error) {
		if states[i], err = gs.syncState(ctx, i); err == nil && gs.groupCount.Load() == 0 {
			states[i], err = gs.refreshSyncState(ctx, i)
		}
		return err
	})
	if err != nil {
		return err
	}
	if gs.groupCount.Load() > 0 {
		return nil
	}
	var empty, older bool
	for i, state := range states {
		if errs[i] == nil {
			empty, older = empty || state.LostAt > 0, older || state.LostAt == 0
		}
	}
	count := gs.trust().bootstrapCount
	switch {
	case count > 0:
		// Another process has already set kv.SyncState.Bootstrap in some groups, but may have
		// stopped before it stored the number of those groups (BootstrapCount) in each of them.
		// Store the count wherever it is missing.
		return step(func(i int) error {
			if states[i].Bootstrap && states[i].BootstrapCount == 0 {
				return mark(i, count)
			}
			return nil
		})
	case empty && older:
		return nil // the empty groups were added to an existing store, and need a backfill
	}
	// As soon as readers see a nonzero BootstrapCount, they stop trusting new groups that lack the
	// flag. So first set the flags with a count of 0, and store the real count only once a quorum
	// has the flag. An interruption then cannot leave the store with too few trusted groups.
	if err := step(func(i int) error { return mark(i, 0) }); err != nil {
		return err
	}
	count = countNil(errs)
	return step(func(i int) error {
		if err := mark(i, count); err != nil {
			return err
		}
		// Read the sync state back instead of caching the count directly, because in a read-only
		// view of the store (kv.Overlay), MarkBootstrap succeeds without storing anything.
		_, err := gs.syncState(ctx, i)
		return err
	})
}

func countNil(errs []error) int {
	return len(slices.DeleteFunc(slices.Clone(errs), isError))
}
