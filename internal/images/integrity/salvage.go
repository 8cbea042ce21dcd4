package integrity

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// Backup restores the lost entries of lists. The type kinds.Saved implements and documents it.
type Backup interface {
	Merge(ctx context.Context, records *store.Records, list string) error
	MergeProhibitions(ctx context.Context, records *store.Records) error
}

// findDamagedLists checks the lists that no record may lead to: those that were reported, and those
// of the entire registry.
func (a *analysis) findDamagedLists(ctx context.Context) error {
	names := slices.Clone(a.Suspected)
	for l := range schema.All() {
		if l.Scope == schema.Registry && l.Prefix != db.CatalogList { // Every manifest leads to the catalog.
			names = append(names, l.Prefix)
		}
	}
	if a.ResumeFrom != "" { // Only a check of all records can rebuild an index.
		names = slices.DeleteFunc(names, isIndex)
	}
	return a.findDamage(ctx, names)
}

// findDamagedListsOf checks the lists of repositories, except for their indexes.
func (a *analysis) findDamagedListsOf(ctx context.Context, repositories [][]byte) error {
	var names []string
	for l := range schema.All() {
		if l.Scope == schema.Repository && !l.IsIndex {
			for _, repository := range repositories {
				names = append(names, l.Prefix+string(repository))
			}
		}
	}
	return a.findDamage(ctx, names)
}

// findDamage adds the damaged ones of the named lists to a.damaged.
func (a *analysis) findDamage(ctx context.Context, names []string) error {
	for batch := range slices.Chunk(names, listsTogether) {
		for i, start := range a.records.ReadStarts(ctx, batch...) {
			a.starts.Store(batch[i], start)
			// The scan of all records reports a list that a server cannot access.
			if _, err := a.readEntries(ctx, batch[i], nil, nil); err != nil && !kv.IsUnreadable(err) {
				return err
			}
		}
	}
	return nil
}

func isIndex(list string) bool { return schema.Of(list).IsIndex }

// repairDamagedLists rewrites the damaged lists, so that readers trust them again. It runs after
// the check has restored the entries of the indexes.
func (a *analysis) repairDamagedLists(ctx context.Context) error {
	// A rewritten list of revocations hides its loss, so it must wait for its lists of grants. The
	// order of the names also puts the accounts before the teams, which depend on them.
	var grants, others []string
	for _, name := range slices.Sorted(maps.Keys(a.damaged)) {
		switch {
		case isIndex(name):
			a.renewIndex(ctx, name)
		case schema.Of(name).RevokedBy != "":
			grants = append(grants, name)
		default:
			others = append(others, name)
		}
	}
	for _, name := range slices.Concat(grants, others) {
		if err := a.reportSalvage(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// renewIndex rewrites an index, unless entries may still be missing. For example, the entries of a
// manifest on an offline disk cannot be restored, but will be needed when the disk returns.
func (a *analysis) renewIndex(ctx context.Context, name string) {
	f := check.Finding{Problem: check.DamagedList, Path: name}
	if a.sawUnreadable || a.incomplete {
		f.Detail = "not rewritten, since it may have listed records that cannot be read"
		f.Remedy = "push the unreadable content again and run repair, or run repair --accept-loss"
		a.report(f, nil)
		return
	}
	a.report(f, func() error { return a.records.Renew(ctx, name) })
}

// reportSalvage reports a damaged list that holds the only copy of its data, and salvages it
// with consent.
func (a *analysis) reportSalvage(ctx context.Context, name string) error {
	f := check.Finding{Problem: check.DamagedList, Path: name}
	hasLoss, err := a.records.IsListDamaged(ctx, name)
	if err != nil {
		return err
	}
	if !hasLoss {
		a.report(f, func() error { return a.records.RenewWithoutLoss(ctx, name) })
		return nil
	}
	mayRevive, err := a.records.MayLackRevocations(ctx, name)
	if err != nil {
		return err
	}
	l := schema.Of(name)
	f.Detail = "once it is rewritten, " + l.Loss
	salvage := a.salvage
	if mayRevive {
		names, err := readableGrants(ctx, a.records, l)
		if err != nil {
			return err
		}
		if len(names) > 0 {
			f.Detail += "; a revocation may be lost, so the repair also discards " + strings.Join(names, ", ")
		}
		salvage = a.salvageGrants
		a.unsafeGrants = append(a.unsafeGrants, l)
	}
	if wayBack := WayBack(name); wayBack != "" {
		f.Detail += "; " + wayBack
	}
	awaitsGrants := slices.ContainsFunc(a.unsafeGrants, func(g *schema.List) bool { return g.RevokedBy == name })
	if awaitsGrants || a.Consent != check.DiscardUnreadable {
		f.Remedy = "run repair, and if the list stays unreadable, repair --accept-loss"
		a.report(f, nil)
		return nil
	}
	a.report(f, func() error { return salvage(ctx, name) })
	return nil
}

// salvage rewrites a list with its readable entries, and those of the backup.
func (a *analysis) salvage(ctx context.Context, name string) error {
	if a.Backup != nil {
		if err := a.Backup.Merge(ctx, a.records, name); err != nil {
			return err
		}
	}
	if schema.Of(name).PausesRetention {
		if _, err := gc.PauseRetention(ctx, a.images); err != nil {
			return err
		}
	}
	return a.records.Renew(ctx, name)
}

// salvageGrants is like salvage, for a list of grants whose revocations may be lost.
func (a *analysis) salvageGrants(ctx context.Context, name string) error {
	if err := a.withdrawGrants(ctx, name, schema.Of(name).RevokedBy); err != nil {
		return err
	}
	a.unsafeGrants = slices.DeleteFunc(a.unsafeGrants, func(g *schema.List) bool { return g.Prefix == name })
	return nil
}
