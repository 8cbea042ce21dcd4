package ready

import (
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

const (
	noBackfill   = "no backfill can run, because too many groups have new or wiped disks; mount the old disks or, "
	majorityLost = noBackfill + "if they are gone permanently or mounted again already, run 'elliptics-registry scrub --accept-loss'; " + kv.RemedyRecoveryTool
	// The bucket usually has newer data than a group that survives alone.
	majorityLostWithBucket = noBackfill + "if they are gone permanently, stop all registries, move the data of all nodes aside, " +
		"and run 'elliptics-registry restore' to recover from the bucket; " +
		"if the old disks are mounted again already, run 'elliptics-registry scrub --accept-loss'; " + kv.RemedyRecoveryTool
)

// BackfillObstacle explains why the backfill of a new or wiped group cannot proceed. It returns ""
// if no group needs a backfill, or if no obstacle is known. refusingGroups are the groups that
// refuse writes.
func backfillObstacle(probes []quorum.Probe, refusingGroups []uint32, readOnlyRegistry bool) string {
	if !slices.ContainsFunc(probes, quorum.Probe.Backfilling) {
		return ""
	}
	for _, p := range probes {
		switch {
		case p.Err != nil || p.Outage.Nodes > 0:
			return fmt.Sprintf("the backfill waits for a node of group %d; start it or, if it is gone permanently, replace it", p.Group)
		case p.Backfilling() && slices.Contains(refusingGroups, p.Group):
			return fmt.Sprintf("the backfill waits until group %d accepts writes", p.Group)
		}
	}
	// Check for a lost majority only after the loop above has found no unreachable node. The
	// message below recommends "scrub --accept-loss", which works only if every node is running, so
	// the operator must learn of an unreachable node first.
	if quorum.MajorityLost(probes) {
		return majorityLost
	}
	if readOnlyRegistry {
		return "this registry is read-only and does not backfill; run at least one registry that is not read-only"
	}
	return ""
}
