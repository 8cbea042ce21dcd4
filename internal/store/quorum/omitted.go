package quorum

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ExpectedGroups returns how many groups the configuration should list: the number that the store
// has recorded, minus those that were removed on purpose. It returns 0 if no reachable group knows
// that number, or if the number does not apply, as on an embedded node.
func (gs *Groups) ExpectedGroups(ctx context.Context) int {
	if gs.tracker == nil || gs.Properties.Embedded || gs.Properties.Subset {
		return 0
	}
	recorded := 0
	for _, g := range gs.IDs {
		if state, err := gs.tracker.SyncState(ctx, g); err == nil {
			recorded = max(recorded, state.GroupCount, state.BootstrapCount)
		}
	}
	return max(0, recorded-gs.Properties.RemovedGroups)
}

// CheckListed returns an *OmittedError if the configuration lists only a minority of the store's
// groups. These groups may all have missed an acknowledged write, so they cannot tell what is
// garbage, and their tombstones would later spread to the other groups.
func (gs *Groups) CheckListed(ctx context.Context) error {
	listed, expected := len(gs.IDs), gs.ExpectedGroups(ctx)
	if 2*listed >= expected {
		return nil
	}
	return &OmittedError{Listed: listed, Expected: expected, Removed: gs.Properties.RemovedGroups}
}

// OmittedError means that the configuration lists only a minority of the store's groups. It wraps
// kv.ErrDegraded.
type OmittedError struct {
	Listed, Expected int
	Removed          int // the current value of storage.elliptics.removedgroups
}

func (e *OmittedError) Error() string {
	return fmt.Sprintf("the store has %d groups, but storage.elliptics.groups lists only %d, so a deletion could destroy images that are in use; "+
		"list all groups or, if the others were removed permanently, set storage.elliptics.removedgroups to %d",
		e.Expected, e.Listed, e.Removed+e.Expected-e.Listed)
}

// Unwrap returns kv.ErrDegraded.
func (e *OmittedError) Unwrap() error { return kv.ErrDegraded }
