package check

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// backfillInterval is how often StartBackfill checks the cached sync states.
const backfillInterval = 5 * time.Second

// StartBackfill starts a goroutine that runs Checker.Backfill whenever a group is not in sync. The
// returned function stops the goroutine.
func StartBackfill(s *store.Records) (stop func()) { return startBackfill(s, backfillInterval) }

func startBackfill(s *store.Records, interval time.Duration) (stop func()) {
	if len(s.Groups().IDs) == 1 {
		return func() {} // there is no other group to backfill from
	}
	task := s.Tasks().Task("backfill")
	var previous error
	// A backfill can take hours. An error that kept the previous one from beginning is outdated by
	// then, but one that interrupted it may recur, so it must stay visible.
	reviseError := func() {
		if errors.Is(previous, errIncomplete) {
			task.Retry()
		} else {
			task.Skip()
		}
	}
	c := NewChecker(s, Options{Repair: true, Incomplete: true, beforeBackfill: reviseError})
	return loop.Start(context.Background(), func(ctx context.Context) {
		log := s.Options().Logger
		for range loop.NowAndEvery(ctx, interval) {
			backfilled, err := c.Backfill(ctx)
			previous = err
			task.Report(ctx, err)
			switch {
			case ctx.Err() != nil:
			case errors.Is(err, ErrMajorityLost), errors.Is(err, errIncomplete):
				s.Groups().Warn("disks", err.Error())
			case len(backfilled) > 0:
				log.Info("this registry's records were copied to the new disks", "groups", backfilled)
			}
		}
	})
}
