package integrity

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// primaryLists are lists whose lost entries cannot be rebuilt from records. While such a list is
// damaged, its readers assume the worst and stop a part of their work. Rewriting the list accepts
// the loss, and lets them continue.
var primaryLists = []struct{ key, loss string }{
	{db.RunningList, "once it is rewritten, a running image whose entry is lost is unprotected until it is reported again"},
	{db.DelayedList, "once it is rewritten, a delayed tag whose entries are lost counts as new, unless it is cached"},
}

// checkPrimaryLists reports the damaged lists among primaryLists. The repair keeps their readable
// entries.
func (a *analysis) checkPrimaryLists(ctx context.Context) error {
	for _, list := range primaryLists {
		damaged, err := a.records.HasDamagedReplica(ctx, list.key)
		if err != nil && !kv.IsRejected(err) { // The scan of all records reports a rejected list.
			return fmt.Errorf("every group must answer: %w", err)
		}
		if damaged {
			f := check.Finding{Problem: "damaged list", Path: list.key, Detail: list.loss}
			a.report(f, func() error { return a.records.Renew(ctx, list.key) })
		}
	}
	return nil
}
