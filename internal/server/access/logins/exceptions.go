package logins

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
)

// applyWithdrawals applies the source's withdrawals that this registry lacks.
func (im *importer) applyWithdrawals(ctx context.Context) error {
	for _, l := range im.backup.Withdrawals {
		withdrawal := kinds.DecisionOf(l)
		isLacking, err := withdrawal.IsLacking(ctx, im.target)
		if err != nil {
			return err
		}
		if !isLacking {
			continue
		}
		if err := withdrawal.Apply(ctx, im.target, nil); err != nil {
			return err
		}
		im.report.Withdrawals++
	}
	return nil
}

// restoreExceptions adds the source's exceptions that are neither expired, withdrawn, nor present.
func (im *importer) restoreExceptions(ctx context.Context) error {
	stored, err := exceptions.Read(ctx, im.target)
	if err != nil {
		return err
	}
	now := im.target.Now()
	isPresent := make(map[string]bool)
	for _, e := range stored.Current(now) {
		isPresent[e.ID] = true
	}
	loader := im.target.NewLoader()
	for _, l := range im.backup.Exceptions {
		id := exceptions.IDOf(string(l.Entry.Name))
		isExpired := int64(l.Entry.Size) <= now.Unix()
		if isExpired || isPresent[id] || stored.IsWithdrawn(id) {
			continue
		}
		if err := kinds.Exceptions.Load(ctx, kinds.Exceptions, kinds.Target{Loader: loader}, l); err != nil {
			return err
		}
		im.report.Exceptions++
	}
	return loader.Flush(ctx)
}
