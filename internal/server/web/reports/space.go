package reports

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// SpaceReport holds the data for the space page.
type SpaceReport struct {
	Shares   *usage.Shares
	FreeBy   time.Time // when all currently unused space will have been freed
	Budgets  []gc.Budget
	Expiring []gc.Expired
	// ExpiringCut is true if the list in expiring is incomplete, because the retention rules would
	// remove more than maxExpiring images.
	ExpiringCut bool
}

const maxExpiring = 20_000

// readSpace computes the space usage of the entire registry.
func (c *Cache) readSpace(ctx context.Context) (r SpaceReport, err error) {
	if r.Shares, err = c.opt.Usage.Shares(ctx); err != nil {
		return r, err
	}
	last, err := c.opt.Collector.LastReviewDue(ctx)
	if err != nil {
		return r, err
	}
	if last.IsZero() {
		last = time.Now()
	}
	r.FreeBy = c.opt.Collector.FreeBy(last)
	if r.Budgets, err = c.opt.Collector.Budgets(ctx); err != nil {
		return r, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	err = c.opt.Collector.ApplyRetention(ctx, true, func(e gc.Expired) {
		r.ExpiringCut = len(r.Expiring) == maxExpiring
		if r.ExpiringCut {
			stop()
		} else {
			r.Expiring = append(r.Expiring, e)
		}
	})
	if r.ExpiringCut {
		return r, nil
	}
	return r, err
}
