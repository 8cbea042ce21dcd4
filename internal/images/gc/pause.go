package gc

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// retentionPause is how long PauseRetention suspends the retention rules.
const retentionPause = 24 * time.Hour

// PauseRetention keeps the retention rules from deleting anything for a day, and returns the end of
// that pause. Dry runs ignore the pause, so that an operator can see what the rules will delete.
func PauseRetention(ctx context.Context, s *images.Store) (until time.Time, err error) {
	return s.Now().Add(retentionPause), s.DB().Records().Save(ctx, db.RetentionPauseKey, nil)
}

// retainUnlessPaused applies the retention rules, unless PauseRetention has suspended them.
func (c *Collector) retainUnlessPaused(ctx context.Context, report func(Expired)) error {
	if c.mayHaveRules() {
		pause, err := c.records.Read(ctx, db.RetentionPauseKey)
		if err != nil {
			return err
		}
		if pause.Unknown() { // The pause may have just begun.
			_, err := PauseRetention(kv.UseReserve(ctx), c.images)
			return err
		}
		if db.Visible(pause) && c.opt.Now().Sub(pause.Mtime.Time()) < retentionPause {
			c.opt.Logger.Warn("retention is paused, because an earlier snapshot was restored, or damage was repaired", "until", pause.Mtime.Time().Add(retentionPause).Truncate(time.Second))
			return nil
		}
	}
	return c.retainEverywhere(ctx, report)
}

// recentDowntime returns the start of downtime that does not count as time without pulls yet, or
// zero. Dry runs ignore downtime, as they do a pause.
func (c *Collector) recentDowntime(ctx context.Context) (time.Time, error) {
	if c.isDry || !c.dependsOnPulls() {
		return time.Time{}, nil
	}
	return c.clock.Downtime(ctx)
}
