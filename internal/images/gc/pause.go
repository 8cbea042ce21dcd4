package gc

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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
	if rules := c.db.Rules(); rules != nil && len(rules.Retention) > 0 {
		pause, err := c.records.Read(ctx, db.RetentionPauseKey)
		if err != nil {
			return err
		}
		if db.Visible(pause) && c.opt.Now().Sub(pause.Mtime.Time()) < retentionPause {
			c.opt.Logger.Warn("retention is paused, because an earlier snapshot was restored", "until", pause.Mtime.Time().Add(retentionPause).Truncate(time.Second))
			return nil
		}
	}
	// A command may apply the rules before any registry has resumed.
	if err := c.recordDowntime(ctx); err != nil {
		return err
	}
	return c.retainEverywhere(ctx, report)
}

// minDowntime is the shortest downtime that can expire an image which clients pull daily.
const minDowntime = 48 * time.Hour

// recordDowntime records that no registry has taken the lease for days, so that no pulls were
// recorded either. It must run before this registry takes the lease.
func (c *Collector) recordDowntime(ctx context.Context) error {
	if !c.dependsOnPulls() {
		return nil
	}
	lastRun, _, err := c.LastRun(ctx)
	if kv.IsUnreadable(err) {
		return nil // As in takeLease, a damaged lease stops nothing.
	}
	if err != nil || lastRun.IsZero() || c.opt.Now().Sub(lastRun) < minDowntime {
		return err
	}
	c.opt.Logger.Info("no pulls were recorded for days; retention gives clients a day to pull their images again", "since", lastRun.Truncate(time.Second))
	ts := c.records.Now()
	// Reset also replaces a record that a wrong clock has dated in the future.
	return c.records.Reset(kv.Reclaim(ctx), &format.Record{
		State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.DowntimeKey, Inline: lastRun.UTC().AppendFormat(nil, time.RFC3339),
	})
}

// recentDowntime returns the start of a downtime that ended less than retentionPause ago, or zero.
// Dry runs ignore downtime, as they do a pause.
func (c *Collector) recentDowntime(ctx context.Context) (time.Time, error) {
	if c.isDry || !c.dependsOnPulls() {
		return time.Time{}, nil
	}
	rec, err := c.records.Read(ctx, db.DowntimeKey)
	if err != nil || !db.Visible(rec) || c.opt.Now().Sub(rec.Mtime.Time()).Abs() >= retentionPause {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(rec.Inline))
}
