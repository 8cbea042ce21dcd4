package integrity

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
	{db.WithdrawalsList, "once it is rewritten, an outdated copy of the registry does not learn of a withdrawal whose entry is lost"},
}

// checkPrimaryLists reports each damaged list in primaryLists. These lists cannot be rebuilt from
// records, so the repair rewrites them with the entries that are still readable.
func (a *analysis) checkPrimaryLists(ctx context.Context) error {
	for _, list := range primaryLists {
		damaged, err := a.records.HasDamagedReplica(ctx, list.key)
		// Ignore the error of a server that has answered but cannot access the list, because the
		// scan of all records reports that error.
		if err != nil && !kv.IsRejected(err) {
			return fmt.Errorf("every group must answer: %w", err)
		}
		if damaged {
			f := check.Finding{Problem: "damaged list", Path: list.key, Detail: list.loss}
			a.report(f, func() error { return a.records.Renew(ctx, list.key) })
		}
	}
	return nil
}
