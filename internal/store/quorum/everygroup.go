package quorum

import (
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// AwaitEveryGroup makes all later writes wait for slow groups, instead of skipping them. It is for
// bulk loads, which would otherwise leave a slow group far behind. A write still succeeds with a
// majority. Once a group has failed a write, it is no longer awaited, so that an unresponsive group
// costs only one timeout.
func (gs *Groups) AwaitEveryGroup() { gs.awaitsAll.Store(true) }

// Incomplete returns the groups that have failed a write since the call of AwaitEveryGroup.
func (gs *Groups) Incomplete() (groups []uint32) {
	for i, g := range gs.IDs {
		if gs.health.groups[i].incomplete.Load() {
			groups = append(groups, g)
		}
	}
	return groups
}

// isAwaited reports whether writes must wait for group i, however slow it is.
func (gs *Groups) isAwaited(i int) bool {
	return gs.awaitsAll.Load() && !gs.health.groups[i].incomplete.Load()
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
func (gs *Groups) writeFailed(i int, err error) {
	gs.Failed(gs.IDs[i], err)
	if gs.awaitsAll.Load() && !kv.IsConflict(err) {
		gs.health.groups[i].incomplete.Store(true)
	}
}
