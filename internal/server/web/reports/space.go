package reports

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// SpaceReport holds the data for the space page.
type SpaceReport struct {
	Shares   *usage.Shares
	FreeBy   time.Time // when all currently unused space will have been freed
	Budgets  []gc.Budget
	Expiring []gc.Expired
	Upcoming []gc.Upcoming // the later deletions that Expiring lacks, earliest first
	// ExpiringCut is true if these lists are incomplete, because the retention rules would remove
	// more than maxExpiring images.
	ExpiringCut bool
	SkipsDamage bool // Upcoming omits the repositories with unreadable records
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
	if err != nil {
		return r, err
	}
	_, err = c.opt.Collector.ForecastRetention(ctx, r.Expiring, func(u gc.Upcoming) {
		r.ExpiringCut = len(r.Upcoming) == maxExpiring
		if r.ExpiringCut {
			stop()
		} else if !u.IsDeferred {
			r.Upcoming = append(r.Upcoming, u)
		}
	})
	slices.SortStableFunc(r.Upcoming, func(a, b gc.Upcoming) int { return a.From.Compare(b.From) })
	r.SkipsDamage = errors.Is(err, store.ErrSkipped)
	if r.ExpiringCut || r.SkipsDamage {
		return r, nil
	}
	return r, err
}
