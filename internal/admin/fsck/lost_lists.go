package fsck

import (
	"context"
	"fmt"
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
	images *images.Store
	needed atomic.Bool
	names  map[wire.ID]string // the lists that can be salvaged
}

// withListRecovery returns the step that compares the replicas, followed by the steps that recover
// the unreadable lists. The lists come later, because an unreadable record blocks their rebuild.
func (r *run) withListRecovery(compare step) ([]step, error) {
	registry, err := images.New(r.records, r.opt.Images)
	if err != nil {
		return nil, err
	}
	l := &listRecovery{run: r, images: registry}
	l.needed.Store(r.state.Step != "") // A resumed run does not know which lists were postponed.
	skip := func() bool { return !l.needed.Load() || !r.checker.AcceptsLoss() }
	compare.checkRecord = l.syncOrPostpone
	return []step{
		compare,
		{name: "damaged lists", unit: "records", skip: skip, walk: l.rebuild},
		{
			name: "unreadable lists", unit: "records", skip: skip, before: l.loadNames, checkRecord: l.salvageOrDiscard,
			weight: countOne, total: func(r *run) int64 { return int64(r.census.Records) },
		},
		// A concurrent push may have added a back-reference to a list that was then discarded.
		{name: "back-references", unit: "records", skip: skip, walk: l.rebuild},
	}, nil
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
	if isUnreadable && l.checker.AcceptsLoss() {
		l.needed.Store(true)
		return nil, nil
	}
	return l.checker.Sync(ctx, s)
}

// rebuild restores the lists from the records, as Fsck does. It fails if one of them stays damaged,
// so that no later step discards it.
func (l *listRecovery) rebuild(ctx context.Context) error {
	if err := l.checker.VerifyBalanced(ctx); err != nil {
		return fmt.Errorf("cannot rebuild the damaged lists now: %w", err)
	}
	l.state.Slice = l.state.Slices // This keeps eachRecord from reporting findings of its own.
	for {
		rebuilt, err := l.rebuildOnce(ctx)
		if err != nil || rebuilt < integrity.MaxDamaged {
			return err
		}
	}
}

// rebuildOnce runs the integrity check, and returns the number of lists that it has rewritten. It
// reports only repairs, because it is the job of Fsck to name the incomplete images.
func (l *listRecovery) rebuildOnce(ctx context.Context) (rebuilt int, err error) {
	var failure error
	found := func(f check.Finding) {
		if f.Repaired || f.Error != "" {
			l.report(f)
		}
		if f.Problem != integrity.DamagedList {
			return
		}
		if f.Repaired {
			rebuilt++
		} else {
			failure = fmt.Errorf(`cannot rebuild the list %s; run "fsck --repair" to find the cause`, f.Path)
		}
	}
	err = integrity.New(l.images).Run(ctx, integrity.Options{
		Repair: true, Grace: store.MinContentGrace, Parallel: l.opt.Parallel,
		Throttle: l.throttle, Each: l.eachRecord, Found: found,
	})
	if err != nil {
		return rebuilt, fmt.Errorf("cannot rebuild the damaged lists: %w", err)
	}
	return rebuilt, failure
}

// loadNames computes the IDs of the lists that hold the only copy of their data, because an
// unreadable list does not reveal its name.
func (l *listRecovery) loadNames(ctx context.Context) error {
	catalog, err := l.records.List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	var names []string
	for _, kind := range kinds.Facts() {
		names = append(names, kind.Keys...)
	}
	for repository := range catalog.All() {
		names = append(names, db.PulledList(repository.Name), db.UntaggedList(repository.Name))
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
	f := check.Finding{Problem: integrity.DamagedList, Path: name, Detail: "its unreadable entries are lost", Remedy: "run scrub --accept-loss"}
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
