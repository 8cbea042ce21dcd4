package check

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A group is unlistable if its server answers, but ends every scan with an error, as after a crash
// that has torn a data file. Its records can still be read by key. A record that only such a group
// has is invisible to a scan, so the scan may be used to copy records, but never as proof that a
// record does not exist.

// ProblemUnlistable is the Problem of the finding for an unlistable group.
const ProblemUnlistable = "unlistable group"

const remedyUnlistable = "keep its data until every other group is in sync, and then restart its server with an empty data directory, which is backfilled"

// unlistable maps each unlistable group to the error of its scan.
type unlistable map[uint32]error

func (u unlistable) has(group uint32) bool { return u[group] != nil }

func (u unlistable) groups() []uint32 { return slices.Sorted(maps.Keys(u)) }

// err describes the first unlistable group. It does not wrap the cause, which callers would mistake
// for the error of a single record.
func (u unlistable) err() error {
	g := u.groups()[0]
	return fmt.Errorf("group %d cannot list its records (%s)", g, u[g].Error())
}

// scanGroups calls scan for every group concurrently, and returns the groups that have turned out
// to be unlistable. It fails if a scan fails for another reason, or if tolerate rejects the group.
func (c *Checker) scanGroups(ctx context.Context, tolerate func(g uint32) bool, scan func(ctx context.Context, i int, g uint32) error) (unlistable, error) {
	errs := make([]error, len(c.groups.IDs))
	all, ctx := errgroup.WithContext(ctx)
	for i, g := range c.groups.IDs {
		all.Go(func() error {
			errs[i] = scan(ctx, i, g)
			if errs[i] == nil || kv.IsUnreadable(errs[i]) && tolerate(g) {
				return nil
			}
			return fmt.Errorf("group %d: %w", g, errs[i])
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	failed := make(unlistable)
	for i, g := range c.groups.IDs {
		if errs[i] != nil {
			failed[g] = errs[i]
		}
	}
	return failed, nil
}

// Unlistable returns a finding for each group that the last call of Count could not list. While
// there is one, the Checker ignores Options.Consent, and callers must not use Slice to decide
// that data is unreferenced.
func (c *Checker) Unlistable() (findings []Finding) {
	for _, g := range c.unlistable.groups() {
		findings = append(findings, Finding{Problem: ProblemUnlistable, Groups: []uint32{g}, Detail: c.unlistable[g].Error(), Remedy: remedyUnlistable})
	}
	return findings
}

// AcceptsLoss reports whether repairs that can lose data are permitted.
func (c *Checker) AcceptsLoss() bool {
	return c.opt.Consent == DiscardUnreadable && len(c.unlistable) == 0
}

// checkSources returns nil if a backfill that could not list some groups may mark its targets as in
// sync. That requires the listed groups to form a read quorum, because only then has the backfill
// seen every acknowledged write. If the operator accepts a loss, one listed group that is in sync
// is enough.
func (c *Checker) checkSources(states quorum.SyncStates, failed unlistable) error {
	if len(failed) == 0 {
		return nil
	}
	listed := maps.Clone(states)
	failedSources := make(unlistable)
	hasSource := false
	for g, state := range listed {
		if state.InSync && failed.has(g) {
			failedSources[g] = failed[g]
		}
		state.InSync = state.InSync && !failed.has(g)
		listed[g] = state
		hasSource = hasSource || state.InSync
	}
	switch {
	case !hasSource || states.GroupCount() == 0:
		return fmt.Errorf("%w, and no other group is in sync; keep its data, and repair that server's files, or restore a backup into empty groups", failed.err())
	case len(failedSources) > 0 && listed.MajorityLost() && !c.opt.skipDamaged:
		return fmt.Errorf(`%w, and may have the only copy of recent changes; keep its data, and run "elliptics-registry scrub --accept-loss" `+
			"to finish the backfill without those changes", failedSources.err())
	}
	return nil
}

// mayHave returns what is known of the replica in the group with index i. The second result is
// false if the group has no replica. An unlistable group may have one, although the scan has not
// seen it.
func (s *Copies) mayHave(i int, group uint32) (kv.RecordInfo, bool) {
	if s.copies[i].Flags == 0 && s.unlistable.has(group) {
		return kv.RecordInfo{ID: s.ID, Flags: s.flags(), Size: s.Size()}, true
	}
	return s.copies[i], s.copies[i].Flags != 0
}
