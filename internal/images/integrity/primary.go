package integrity

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// primaryLists are the lists that hold the only copy of their data, so their lost entries cannot be
// rebuilt from records.
//
// While such a list is damaged, the features that read it make the safe choice. For example,
// retention treats every image as running. The repair rewrites the list without the lost entries,
// after which these features work normally again. The field loss tells the operator what the repair
// will cost.
var primaryLists = []struct{ key, loss string }{
	{db.RunningList, "once it is rewritten, a running image whose entry is lost is unprotected until it is reported again"},
	{db.DelayedList, "once it is rewritten, a delayed tag whose entries are lost counts as new, unless it is cached"},
	{db.ExceptionsList, "once it is rewritten, an exception whose entry is lost must be approved again"},
	{db.WithdrawalsList, "once it is rewritten, an exception whose withdrawal is lost may apply again, so review the exceptions"},
	{db.AccountsList, "once it is rewritten, an account whose entries are lost must be invited or reset"},
	{db.RevocationsList, "once it is rewritten, access whose revocation is lost may work again, so review the accounts and tokens"},
}

// checkPrimaryLists reports each damaged list in primaryLists. These lists cannot be rebuilt from
// records, so the repair rewrites them with the entries that are still readable.
func (a *analysis) checkPrimaryLists(ctx context.Context) error {
	for _, list := range primaryLists {
		if err := a.checkPrimaryList(ctx, list.key, list.loss, a.records.Renew); err != nil {
			return err
		}
	}
	return a.checkPullLists(ctx)
}

// checkPullLists checks the lists of pulls under a budget, where one damaged list stops retention
// in all repositories of the rule.
func (a *analysis) checkPullLists(ctx context.Context) error {
	const loss = "once it is rewritten, clients have a day to pull their images again before retention relies on it"
	pauseAndRenew := func(ctx context.Context, list string) error {
		if _, err := gc.PauseRetention(ctx, a.images); err != nil {
			return err
		}
		return a.records.Renew(ctx, list)
	}
	rules := a.Rules()
	if rules == nil || len(rules.Retention) == 0 {
		return nil
	}
	catalog, err := a.records.List(ctx, db.CatalogList)
	if err != nil && !kv.IsUnreadable(err) { // The check of the catalog reports its damage.
		return err
	}
	for e := range catalog.All() {
		if !slices.ContainsFunc(rules.Retained(e.Name), (*policy.Retention).HasBudget) {
			continue
		}
		if err := a.checkPrimaryList(ctx, db.PulledList(e.Name), loss, pauseAndRenew); err != nil {
			return err
		}
	}
	return nil
}

func (a *analysis) checkPrimaryList(ctx context.Context, list, loss string, repair func(context.Context, string) error) error {
	damaged, err := a.records.HasDamagedReplica(ctx, list)
	// Ignore the error of a server that has answered but cannot access the list, because the scan
	// of all records reports that error.
	if err != nil && !kv.IsRejected(err) {
		return fmt.Errorf("every group must answer: %w", err)
	}
	if damaged {
		a.report(check.Finding{Problem: check.DamagedList, Path: list, Detail: loss}, func() error { return repair(ctx, list) })
	}
	return nil
}
