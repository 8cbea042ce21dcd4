package fsck

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// Fsck and Scrub skip a group that lacks some or all of its nodes, if the other groups form a read
// quorum. They then work on a view of those groups that only lets data be added (kv.Subset). Such a
// run never counts as complete, and what it cannot repair is only suspected, because the skipped
// group may have the missing data.

const (
	problemUnreachable = "unreachable group"
	remedyUnreachable  = "start its nodes or, if they are gone permanently, replace them; then run scrub"
	remedySuspected    = "run the same command again when every group is reachable"
)

// skipUnreachable restricts the run to the reachable groups, if that is possible and necessary.
func (r *run) skipUnreachable(ctx context.Context) error {
	groups := r.records.Groups()
	reachable, unreachable := groups.Reachable(ctx)
	if len(unreachable) == 0 || !groups.IsReadQuorum(reachable) {
		return nil
	}
	subset, err := r.records.Subset(reachable)
	if err != nil {
		return err
	}
	r.records = subset
	r.skipped = unreachable
	r.opt.State = "" // A run that resumed from this one would never check the skipped groups.
	return nil
}

// close releases the view that skipUnreachable has opened.
func (r *run) close() {
	if len(r.skipped) > 0 {
		_ = r.records.Close() // It only waits for background work.
	}
}

func (r *run) reportSkipped() {
	for _, g := range slices.Sorted(maps.Keys(r.skipped)) {
		r.report(check.Finding{Problem: problemUnreachable, Groups: []uint32{g}, Detail: r.skipped[g].Error(), Remedy: remedyUnreachable})
	}
}

// skippedError returns the error with which a run ends if it has skipped a group, and otherwise
// nil.
func (r *run) skippedError() error {
	if len(r.skipped) == 0 {
		return nil
	}
	g := slices.Min(slices.Collect(maps.Keys(r.skipped)))
	return fmt.Errorf("group %d was not checked: %w", g, r.skipped[g])
}

// qualify marks an unrepaired finding as suspected if the run has skipped a group. It also replaces
// the remedy, which could be to discard data that the skipped group still has.
func (r *run) qualify(f check.Finding) check.Finding {
	if len(r.skipped) == 0 || f.Repaired || f.Problem == problemUnreachable || f.Problem == check.ProblemUnlistable {
		return f
	}
	f.Problem = "suspected " + f.Problem
	f.Detail = strings.TrimPrefix(fmt.Sprintf("%s; only groups %v were checked", f.Detail, r.records.Groups().IDs), "; ")
	f.Remedy = remedySuspected
	return f
}
