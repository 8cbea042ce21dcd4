package fsck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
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
	names        map[wire.ID]string // the lists that can be salvaged
}

// withListRecovery returns the step that compares the replicas, followed by the steps that recover
// the unreadable lists. The lists come later, because an unreadable record blocks their rebuild.
func (r *run) withListRecovery(compare step) ([]step, error) {
	registry, err := images.New(r.records, r.opt.Images)
	if err != nil {
		return nil, err
	}
	l := &listRecovery{run: r, images: registry}
	l.hasPostponed.Store(r.state.Step != "") // The interrupted run may have postponed lists.
	skip := func() bool { return !l.hasPostponed.Load() || !r.checker.AcceptsLoss() }
	recovery := []step{
		{name: "damaged lists", unit: "records", skip: skip, walk: l.rebuild},
		{
			name: "unreadable lists", unit: "records", skip: skip, before: l.loadNames, checkRecord: l.salvageOrDiscard,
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

// syncOrPostpone compares the replicas of a record, but leaves an unreadable list to later steps.
func (l *listRecovery) syncOrPostpone(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	isUnreadable, err := l.isUnreadableList(ctx, s)
	if err != nil {
		return nil, err
	}
	if !isUnreadable || !l.checker.AcceptsLoss() {
		return l.compareReplicas(ctx, s)
	}
	isUnsafe, err := l.mayRestoreAccess(ctx, s.ID)
	if err != nil {
		return nil, err
	}
	if isUnsafe {
		return l.checker.Sync(ctx, s) // This discards the list.
	}
	l.hasPostponed.Store(true)
	return nil, nil
}

// revokedBy maps each list that grants access to the list that holds a copy of its removals.
var revokedBy = map[string]string{db.AccountsList: db.RevocationsList, db.ExceptionsList: db.WithdrawalsList}

// mayRestoreAccess reports whether salvaging an unreadable list could undo a revocation, because
// both copies of that revocation may be lost.
func (l *listRecovery) mayRestoreAccess(ctx context.Context, id wire.ID) (bool, error) {
	for grants, revocations := range revokedBy {
		if l.records.Groups().Store.ID(grants) == id {
			list, err := l.records.List(ctx, revocations)
			return list.Damaged(), err
		}
	}
	return false, nil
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
		if err != nil || isComplete {
			return err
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
			failure = fmt.Errorf(`cannot rebuild the list %s; run "fsck --repair" to find the cause`, f.Path)
		case f.Error == "":
			return
		}
		l.report(f)
	}
	err := integrity.New(l.images).Run(ctx, integrity.Options{
		Repair: true, Grace: store.MinContentGrace, Parallel: l.opt.Parallel,
		Throttle: l.throttle, Each: l.eachRecord, Found: found,
	})
	if err != nil {
		return nil, fmt.Errorf("cannot rebuild the damaged lists: %w", err)
	}
	return repaired, failure
}

// loadNames computes the IDs of the lists that hold the only copy of their data, because the
// store salvages a list only by its name. A registry-wide list is named by its prefix alone.
func (l *listRecovery) loadNames(ctx context.Context) error {
	catalog, err := l.records.List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	var names []string
	for _, kind := range kinds.Facts() {
		if kind != kinds.Purges { // A registry rebuilds that list if it is missing.
			names = append(names, kind.Keys...)
		}
	}
	for e := range catalog.All() {
		names = append(names, db.PulledList(e.Name), db.UntaggedList(e.Name), db.ScansList(e.Name))
	}
	l.names = make(map[wire.ID]string, len(names))
	for _, name := range names {
		l.names[l.records.Groups().Store.ID(name)] = name
	}
	return nil
}

// salvageOrDiscard salvages an unreadable list if its name is known, and discards it otherwise.
func (l *listRecovery) salvageOrDiscard(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	if isUnreadable, err := l.isUnreadableList(ctx, s); err != nil || !isUnreadable {
		return nil, err
	}
	name, isKnown := l.names[s.ID]
	if !isKnown {
		return l.checker.Sync(ctx, s)
	}
	f := check.Finding{Problem: check.DamagedList, Path: name, Detail: "its unreadable entries are lost", Remedy: "run scrub --accept-loss"}
	return []check.Finding{l.checker.Repair(f, func() error { return l.salvage(ctx, name) })}, nil
}

// salvage rewrites a list with its readable entries.
func (l *listRecovery) salvage(ctx context.Context, name string) error {
	if kinds.Of(name) == kinds.Pulls {
		// An image whose entry is lost looks unused until a client pulls it again.
		if _, err := gc.PauseRetention(ctx, l.images); err != nil {
			return err
		}
	}
	return l.records.Renew(ctx, name)
}
