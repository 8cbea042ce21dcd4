package quorum

import (
	"context"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// The groups of a new store can be marked as in sync only when all of them are reachable, because
// an unreachable group may hold an older store. Writes need only a majority, so they can begin
// earlier. Every process therefore bootstraps the store before its first write: it marks the groups
// that it can reach. A group that is wiped afterwards loses this mark, and a group that appears
// later never had it, so both stay out of the quorum until they are backfilled.
//
// If an older store does appear, its group count takes precedence over all bootstrap marks.

// ensureBootstrapped marks the reachable groups of a new store before the first write, so that a
// later loss of a group's records can be detected. It does nothing if the groups are already
// marked.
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
	err := gs.bootstrap(ctx)
	gs.bootstrapped.Store(err == nil)
	return err
}

func (gs *Groups) bootstrap(ctx context.Context) error {
	states, errs := make([]kv.SyncState, len(gs.IDs)), make([]error, len(gs.IDs))
	// step calls f concurrently for each group that has not failed, and requires a quorum.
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
	if err != nil || gs.groupCount.Load() > 0 {
		return err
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
		// Another process has already marked the groups, but may have stopped before it stored
		// their count in each of them. Store the count wherever it is missing.
		return step(func(i int) error {
			if states[i].Bootstrap && states[i].BootstrapCount == 0 {
				return mark(i, count)
			}
			return nil
		})
	case empty && older:
		return nil // the empty groups were added to an existing store, and need a backfill
	}
	// Mark the groups in two phases: first with a count of 0, and then with the real count. Readers
	// ignore the marks until they see a nonzero count, so an interruption cannot leave only a
	// minority of the groups eligible for the quorum.
	if err := step(func(i int) error { return mark(i, 0) }); err != nil {
		return err
	}
	count = countNil(errs)
	return step(func(i int) error {
		if err := mark(i, count); err != nil {
			return err
		}
		// Read the sync state back instead of caching the count directly, because a read-only view
		// of the store discards the mark without an error.
		_, err := gs.syncState(ctx, i)
		return err
	})
}

func countNil(errs []error) int {
	return len(slices.DeleteFunc(slices.Clone(errs), isError))
}
