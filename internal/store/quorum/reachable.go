package quorum

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Reachable returns the sync state of each group whose nodes are all connected, and for each other
// group, the reason. Unlike Probe, it does not mistake a slow group for an unreachable one.
func (gs *Groups) Reachable(ctx context.Context) (reachable SyncStates, unreachable map[uint32]error) {
	reachable = make(SyncStates)
	unreachable = make(map[uint32]error)
	for i, g := range gs.IDs {
		state, err := gs.syncState(ctx, i)
		if err == nil {
			err = gs.checkAllNodes(ctx, g)
		}
		if err != nil {
			unreachable[g] = err
			continue
		}
		reachable[g] = state
	}
	return reachable, unreachable
}

// checkAllNodes returns an error with a remedy if a node of a replicated group is missing.
func (gs *Groups) checkAllNodes(ctx context.Context, group uint32) error {
	placer, ok := gs.Store.(kv.Placer)
	if !ok || !gs.tracksSync() {
		return nil
	}
	outage, err := placer.Outage(ctx, group)
	if err != nil {
		return err
	}
	if outage.Nodes == 0 {
		return nil
	}
	return placer.CheckBalanced(ctx, group)
}

// IsReadQuorum reports whether the given groups are a majority, and together have every
// acknowledged write.
func (gs *Groups) IsReadQuorum(groups SyncStates) bool {
	return len(groups) > len(gs.IDs)/2 && gs.trust().enough(groups.list(), len(gs.IDs))
}
