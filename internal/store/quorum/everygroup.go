package quorum

import (
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// AwaitEveryGroup makes all later writes wait for slow groups, instead of skipping them. It is for
// bulk loads, which would otherwise leave a slow group far behind. A write still succeeds with a
// majority. Once a group has failed a write, it is no longer awaited, so that an unresponsive group
// costs only one timeout.
func (gs *Groups) AwaitEveryGroup() { gs.awaitsAll.Store(true) }

// CheckComplete returns an error if a group has failed a write since the call of AwaitEveryGroup.
func (gs *Groups) CheckComplete() error {
	for i, g := range gs.IDs {
		if cause := gs.health.groups[i].firstFailure.Load(); cause != nil {
			return fmt.Errorf("group %d has missed some writes: %w", g, *cause)
		}
	}
	return nil
}

// isAwaited reports whether writes must wait for group i, however slow it is.
func (gs *Groups) isAwaited(i int) bool {
	return gs.awaitsAll.Load() && gs.health.groups[i].firstFailure.Load() == nil
}

// awaitsPending reports whether a write must wait for one of the groups that have not answered.
func (gs *Groups) awaitsPending(errs []error) bool {
	for i, err := range errs {
		if errors.Is(err, errPending) && gs.isAwaited(i) {
			return true
		}
	}
	return false
}

// writeFailed logs and records that group i has failed a write.
func (gs *Groups) writeFailed(kind writeKind, i int, err error) {
	gs.Failed(gs.IDs[i], err)
	missed := kind != bookkeeping && !kv.IsConflict(err)
	if missed && gs.awaitsAll.Load() {
		gs.health.groups[i].firstFailure.CompareAndSwap(nil, &err)
	}
}
