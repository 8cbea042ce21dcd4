package check

import (
	"context"
	"errors"
	"maps"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// copyAmongReachable does the part of a backfill that is possible while a group is unreachable: it
// copies the records of the reachable groups, one of which may hold the last replica. It marks no
// group as in sync, because the unreachable group may have writes that the others lack. It does
// nothing if all groups are reachable, or if it has finished the same copy before.
func (c *Checker) copyAmongReachable(ctx context.Context) error {
	reachable, unreachable := c.groups.Reachable(ctx)
	if len(unreachable) == 0 {
		c.copied = nil
		return nil
	}
	targets := reachable.OutOfSync()
	hasSource := reachable.GroupCount() > 0 && len(targets) < len(reachable)
	if len(targets) == 0 || !hasSource || maps.Equal(reachable, c.copied) {
		return nil
	}
	subset, err := c.store.Subset(reachable)
	if err != nil {
		return err
	}
	err = NewChecker(subset, c.opt).copyAll(ctx, targets)
	if err == nil {
		c.copied = reachable
		c.store.Options().Logger.Info("the records of the reachable groups were copied to the new disks; the backfill finishes when all nodes are reachable", "groups", targets)
	}
	return errors.Join(err, subset.Close())
}

// copyAll copies every record that it can find and read to the target groups.
func (c *Checker) copyAll(ctx context.Context, targets []uint32) error {
	counts, unlisted, err := c.countGroups(ctx, kv.RequireAllNodes, true, nil)
	if err != nil {
		return err
	}
	n := largest(counts).Slices()
	for i := range n {
		if _, err := c.backfillSlice(ctx, i, n, targets, unlisted); err != nil {
			return err
		}
	}
	return nil
}

// isSubset reports whether the Checker sees only some of the groups (see kv.Subset).
func (c *Checker) isSubset() bool { return c.groups.Properties.Subset }
