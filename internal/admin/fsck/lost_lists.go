package fsck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	bucketstate "github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// listRecovery handles the unreadable lists for a run of Scrub that accepts losses.
//
// One damaged entry makes a list unreadable. If Scrub simply discarded that list, intact images
// would lose their listings, and the back-references that protect them from garbage collection.
// So it discards only the lists that it can neither rebuild nor salvage.
type listRecovery struct {
	*run
	images       *images.Store
	hasPostponed atomic.Bool
}

// withListRecovery returns the step that compares the replicas, followed by the steps that recover
// the unreadable lists. The lists come later, because an unreadable record blocks their rebuild.
func (r *run) withListRecovery(ctx context.Context, compare step) ([]step, error) {
	registry, err := images.New(r.records, r.opt.Images)
	if err != nil {
		return nil, err
	}
	suspension, err := r.records.Suspension(ctx)
	if err != nil {
		return nil, err
	}
	loss, err := r.records.PendingLoss(ctx)
	if err != nil {
		return nil, err
	}
	l := &listRecovery{run: r, images: registry}
	// An interrupted run may have postponed lists, and only their recovery ends a suspension or a
	// pending loss.
	l.hasPostponed.Store(r.state.Step != "" || !suspension.IsZero() || !loss.IsZero())
	skip := func() bool { return !l.hasPostponed.Load() || !r.checker.AcceptsLoss() }
	recovery := []step{
		{name: "damaged lists", unit: "records", skip: skip, walk: l.rebuild},
		{
			name: "unreadable lists", unit: "records", skip: skip, checkRecord: l.discard,
			weight: countOne, total: func(r *run) int64 { return int64(r.census.Records) },
		},
		// A concurrent push may have added a back-reference to a list that was then discarded.
		{name: "discarded lists", unit: "records", skip: skip, walk: l.rebuild},
	}
	if slices.ContainsFunc(recovery, func(s step) bool { return s.name == r.state.Step }) {
		// Start over, because these steps rely on the earlier ones having seen all damage.
		r.state.Step = ""
	}
	compare.checkRecord = l.syncOrPostpone
	return append([]step{compare}, recovery...), nil
}

func (l *listRecovery) isUnreadableList(ctx context.Context, s *check.Copies) (bool, error) {
	if s.Kind() != format.RecordList {
		return false, nil
	}
	return l.checker.IsUnreadable(ctx, s)
}

// syncOrPostpone compares the replicas of a record, but leaves a list with losses to later steps.
func (l *listRecovery) syncOrPostpone(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	isUnreadable, err := l.isUnreadableList(ctx, s)
	if err != nil {
		return nil, err
	}
	if isUnreadable && l.checker.AcceptsLoss() {
		l.hasPostponed.Store(true)
		return nil, nil
	}
	findings, err := l.compareReplicas(ctx, s)
	isLeft := slices.ContainsFunc(findings, func(f check.Finding) bool { return f.Problem == check.DamagedList && !f.Repaired })
	if !isLeft || !l.checker.AcceptsLoss() {
		return findings, err
	}
	l.hasPostponed.Store(true)
	return nil, err
}

// maxRebuilds limits the integrity checks of one step, in case the repairs do not last.
const maxRebuilds = 100

// rebuild restores the lists from the records, as Fsck does. It fails if one of them stays damaged,
// so that no later step discards it.
func (l *listRecovery) rebuild(ctx context.Context) error {
	if err := l.checker.VerifyBalanced(ctx); err != nil {
		return fmt.Errorf("cannot rebuild the damaged lists now: %w", err)
	}
	l.state.Slice = l.state.Slices // This keeps eachRecord from reporting findings of its own.
	for range maxRebuilds {
		repaired, err := l.rebuildOnce(ctx)
		// Only the next check sees the back-references that a restored link needs.
		isComplete := repaired[check.MissingLink] == 0 && repaired[check.DamagedList] < integrity.MaxDamaged
		if err != nil {
			return err
		}
		if isComplete {
			return nil
		}
	}
	return errors.New("too many lists are damaged for one run; check the disks, and run the command again")
}

// rebuildOnce runs the integrity check, and counts the repairs of each problem. It does not report
// incomplete images, which is the job of Fsck.
func (l *listRecovery) rebuildOnce(ctx context.Context) (map[check.Problem]int, error) {
	repaired := make(map[check.Problem]int)
	var failure error
	found := func(f check.Finding) {
		switch {
		case f.Repaired:
			repaired[f.Problem]++
		case f.Problem == check.DamagedList:
			failure = fmt.Errorf(`cannot rebuild the list %s: %s`, f.Path, cmp.Or(f.Error, f.Detail))
		case f.Error == "":
			return
		}
		l.report(f)
	}
	err := integrity.New(l.images).Run(ctx, integrity.Options{
		Repair: true, Grace: store.MinContentGrace, Parallel: l.opt.Parallel,
		Consent: l.opt.Consent, Backup: l.backupOf(l.images), Suspected: l.reportedLists(ctx),
		Throttle: l.throttle, Each: l.eachRecord, Found: found,
	})
	if err != nil {
		return nil, fmt.Errorf("cannot rebuild the damaged lists: %w", err)
	}
	return repaired, failure
}

// discard discards a list that is still unreadable, because nothing has revealed its name.
func (l *listRecovery) discard(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	isUnreadable, err := l.isUnreadableList(ctx, s)
	if err != nil {
		return nil, err
	}
	if !isUnreadable {
		return nil, nil
	}
	return l.checker.Sync(ctx, s)
}

// reportedLists returns the damaged lists that any process has found.
func (r *run) reportedLists(ctx context.Context) (names []string) {
	findings, _ := r.records.Findings(ctx) // The check finds most lists without them.
	for _, d := range findings {
		if d.Kind == store.DamagedList {
			names = append(names, d.Name)
		}
	}
	return names
}

// backupOf returns the bucket's version of the lists. It opens the bucket only on demand.
func (r *run) backupOf(registry *images.Store) integrity.Backup {
	if r.opt.Bucket == nil {
		return nil
	}
	return kinds.NewSaved(func(ctx context.Context, kind string, f func(*statefile.Line) error) error {
		bucket, err := r.opt.Bucket(registry)
		if errors.Is(err, ErrNoBucket) {
			return nil
		}
		if err != nil {
			return err
		}
		return bucketstate.ReadSaved(registry, bucket.Layout())(ctx, kind, f)
	})
}
