package quorum

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Omitted returns nil if the configuration lists all groups that the store has recorded, apart from
// those that were removed on purpose. It also does if no reachable group knows their number, or if
// the number does not apply, as on an embedded node.
func (gs *Groups) Omitted(ctx context.Context) *OmittedError {
	if gs.tracker == nil || gs.Properties.Embedded || gs.Properties.Subset {
		return nil
	}
	e := OmittedError{Listed: len(gs.IDs)}
	for _, g := range gs.IDs {
		if state, err := gs.tracker.SyncState(ctx, g); err == nil {
			e.Recorded = max(e.Recorded, state.GroupCount, state.BootstrapCount)
		}
	}
	if removed := gs.Properties.RemovedGroups; removed < e.Recorded { // A larger number is a mistake.
		e.Removed = removed
	}
	if e.Listed+e.Removed >= e.Recorded {
		return nil
	}
	return &e
}

// CheckListed returns an *OmittedError if the configuration lists only a minority of the store's
// groups. These groups may all have missed an acknowledged write, so they cannot tell what is
// garbage, and their tombstones would later spread to the other groups.
func (gs *Groups) CheckListed(ctx context.Context) error {
	if e := gs.Omitted(ctx); e != nil && e.ListsMinority() {
		return e
	}
	return nil
}

// OmittedError means that the configuration omits some of the store's groups. It wraps
// kv.ErrDegraded.
type OmittedError struct {
	Listed   int
	Recorded int // the largest number of groups that the store has had
	Removed  int // storage.elliptics.removedgroups, or 0 if that would leave no group
}

// ListsMinority reports whether fewer than half of the remaining groups are listed.
func (e *OmittedError) ListsMinority() bool { return 2*e.Listed < e.Recorded-e.Removed }

func (e *OmittedError) Error() string {
	return fmt.Sprintf("the store has had %d groups, but storage.elliptics.groups lists only %d, so a deletion could destroy images that are in use; "+
		"list all groups or, if the others were removed permanently, set storage.elliptics.removedgroups to %d",
		e.Recorded, e.Listed, e.Recorded-e.Listed)
}

// Unwrap returns kv.ErrDegraded.
func (e *OmittedError) Unwrap() error { return kv.ErrDegraded }
