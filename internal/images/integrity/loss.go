package integrity

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// beginLossRepair looks for a pending loss of unknown records (store.Records.PendingLoss).
func (a *analysis) beginLossRepair(ctx context.Context) (err error) {
	a.loss, err = a.records.PendingLoss(ctx)
	if err != nil {
		return err
	}
	a.suspension, err = a.records.Suspension(ctx)
	if err == nil && a.followsLoss() && a.Repair && a.Backup != nil {
		a.backupErr = a.Backup.MergeProhibitions(ctx, a.records)
	}
	return err
}

func (a *analysis) followsLoss() bool { return !a.loss.IsZero() || !a.suspension.IsZero() }

// reportSuspension reports a suspension (store.Records.Suspension). With consent, it ends the
// suspension after a complete repair.
func (a *analysis) reportSuspension(ctx context.Context) {
	if a.suspension.IsZero() {
		return
	}
	f := check.Finding{
		Problem: "suspended access",
		Detail:  "blocks and revocations may be lost, so ending the suspension can revive a blocked image, or a removed account, team member, or exception",
		Remedy:  "run repair, repeat the lost changes, and then run repair --accept-loss",
	}
	isComplete := a.ResumeFrom == "" && len(a.unsafeGrants) == 0
	if !isComplete || a.Consent != check.DiscardUnreadable {
		a.report(f, nil)
		return
	}
	a.report(f, func() error { return a.endSuspension(ctx) })
}

func (a *analysis) endSuspension(ctx context.Context) error {
	if a.backupErr != nil {
		return a.backupErr
	}
	isLost := func(rec *format.Record) bool { return rec == nil && a.sawScan.Load() }
	if err := a.backdateFirstScans(ctx, isLost); err != nil {
		return err
	}
	if err := a.KeepRestrictions(ctx); err != nil {
		return err
	}
	return a.records.EndSuspension(ctx, a.suspension)
}

// endLossRepair lets garbage collection continue if this run has restored the back-references of
// all readable records.
func (a *analysis) endLossRepair(ctx context.Context) {
	if a.loss.IsZero() || !a.Repair {
		return
	}
	f := check.Finding{Problem: "lost records", Detail: "garbage collection waits until all lists are rebuilt", Remedy: "run repair"}
	if a.incomplete || a.ResumeFrom != "" || len(a.unsafeGrants) > 0 {
		a.report(f, nil)
		return
	}
	a.report(f, func() error {
		if a.backupErr != nil {
			return a.backupErr
		}
		// No record can restore a lost pull, or a lost report of a running image.
		if _, err := gc.PauseRetention(ctx, a.images); err != nil {
			return err
		}
		return a.records.EndLoss(ctx, a.loss)
	})
}

// relist restores the entry of a purge, a token, or a followed repository, if its list may have
// lost entries.
func (a *analysis) relist(ctx context.Context, rec *format.Record) error {
	var name string
	var entry format.ListEntry
	switch kind, rest, _ := strings.Cut(rec.Name, ":"); {
	case images.IsPurge(rec):
		name, entry = db.PurgedList, format.Add(rec.Name, rec.Mtime)
	case kind == "token" && db.Visible(rec):
		name, entry = db.TokensList, db.TokenEntry(rec.Inline, rec.Mtime)
	case kind == "source" && db.Visible(rec):
		name, entry = db.FollowedList, format.Add(rest, rec.Mtime)
	}
	if entry.Name == "" || !a.isDamaged(name) {
		return nil
	}
	if name == db.TokensList {
		isRevoked, err := a.checkRevoked(ctx, rec, entry.Name)
		if err != nil {
			return err
		}
		if isRevoked {
			return nil
		}
	}
	list, err := a.records.SalvageList(ctx, name)
	_, isKnown := list.Get(entry.Name)
	if err != nil {
		return err
	}
	if isKnown {
		return nil
	}
	a.report(check.Finding{Problem: "unlisted record", Path: rec.Name}, func() error { return a.records.Append(ctx, name, entry) })
	return nil
}

// checkRevoked reports a revoked token that works again, because its tombstone is lost.
func (a *analysis) checkRevoked(ctx context.Context, token *format.Record, id string) (isRevoked bool, err error) {
	isListed, err := db.IsListedAsRevoked(ctx, a.records, id)
	if err != nil {
		return false, err
	}
	if !isListed {
		return false, nil
	}
	f := check.Finding{Problem: "unfinished revocation", Path: token.Name}
	a.report(f, func() error { return a.records.Write(ctx, db.Tombstone(token, a.records.Now())) })
	return true, nil
}
