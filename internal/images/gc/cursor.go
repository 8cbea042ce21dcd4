package gc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// reviewCursor records the progress of the collector. Reviews are stored by the hour in which they
// are due. Each hour is processed twice: when it is due, and again later to catch reviews that were
// added late.
type reviewCursor struct {
	// due is the last hour that has been processed at least once. All hours before final have been
	// processed twice.
	due, final int64
	// reset is true if the stored cursor has a timestamp in the future. An ordinary write would
	// lose to that timestamp, so writeCursor then overwrites the record unconditionally.
	reset bool
	// orphansUntil is the time up to which the tag lists have been cleaned of entries whose tags do
	// not exist.
	orphansUntil time.Time
	// horizon is the last hour for which a review may have been scheduled under an earlier, longer
	// grace period, or 0.
	horizon int64
	// grace is the grace period of the process that wrote the cursor, or 0 if it is unknown.
	grace   time.Duration
	written format.Timestamp // 0 unless a valid cursor is stored
}

// advance returns the cursor at the given hours. It never moves back.
func (c reviewCursor) advance(due, final int64) reviewCursor {
	c.due = max(c.due, due)
	c.final = max(c.final, final)
	return c
}

// readCursor returns the stored cursor, which records up to which hour the collector has done its
// scheduled work. If the cursor is unreadable or ahead of the clock, it returns a cursor that makes
// the collector start from the earliest possible hour.
func (r *collection) readCursor(ctx context.Context) (c reviewCursor, err error) {
	rec, err := r.records.Read(ctx, db.CollectorCursorKey)
	if err != nil && !kv.IsRejected(err) {
		return c, err
	}
	hour := db.HourOf(r.now)
	if db.Visible(rec) {
		// The record holds due, final, orphansUntil in Unix seconds, horizon, and grace. Earlier
		// releases stored only the first two or three.
		var orphansUntil int64
		fields, _ := fmt.Sscanf(string(rec.Inline), "%d %d %d %d %d", &c.due, &c.final, &orphansUntil, &c.horizon, &c.grace)
		isAheadOfClock := max(c.due, c.final) > hour
		if fields >= 2 && !isAheadOfClock {
			c.orphansUntil = r.notBeforePending(time.Unix(orphansUntil, 0))
			c.written = rec.Timestamp
			if c.grace > r.opt.Grace { // The delay covers members that have not been restarted yet.
				c.horizon = max(c.horizon, db.HourOf(r.now.Add(c.grace+db.MaxReviewDelay))+1)
			}
			return c, nil
		}
	}
	beforeFirstHour := format.FirstHour(hour) - 1
	return reviewCursor{
		due:          beforeFirstHour,
		final:        beforeFirstHour,
		reset:        rec != nil && r.records.FromTheFuture(rec.Timestamp),
		orphansUntil: r.notBeforePending(time.Time{}),
	}, nil
}

// notBeforePending returns t, but no earlier than one grace period and one hour ago. A search for
// pending reviews need not go back further, because every review that was scheduled before that
// time is already due.
func (r *collection) notBeforePending(t time.Time) time.Time {
	if oldest := r.now.Add(-r.opt.Grace - timescale.Hour); t.Before(oldest) {
		return oldest
	}
	return t
}

func (r *collection) writeCursor(ctx context.Context, c reviewCursor) error {
	return r.writeCursorAt(ctx, c, r.records.Now())
}

func (r *collection) writeCursorAt(ctx context.Context, c reviewCursor, ts format.Timestamp) error {
	write := r.records.Write
	if c.reset {
		write = r.records.Reset
	}
	err := write(ctx, &format.Record{
		State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.CollectorCursorKey,
		Inline: fmt.Appendf(nil, "%d %d %d %d %d", c.due, c.final, c.orphansUntil.Unix(), c.horizon, r.opt.Grace),
	})
	if errors.Is(err, kv.ErrStale) {
		return nil // another registry has already stored a later cursor
	}
	return err
}

// lastHour returns the last hour for which a review may be pending.
func (r *collection) lastHour(c reviewCursor) int64 { return max(r.db.NextReviewHour(), c.horizon) }

// recordGrace stores a changed grace period without waiting for the first run, so that a later
// start with a shorter one still finds all reviews. It keeps the cursor's time, which is that of
// the last run.
func (c *Collector) recordGrace(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lastRunTimeout)
	defer cancel()
	r := c.newCollection(scheduled)
	cursor, err := r.readCursor(ctx)
	if err != nil {
		return err
	}
	if cursor.written == 0 || cursor.grace == r.opt.Grace {
		return nil
	}
	return r.writeCursorAt(ctx, cursor, cursor.written.Next())
}

const lastRunTimeout = 30 * time.Second

// readLastRun reads from the storage the time at which any registry last completed a garbage
// collection run.
func (c *Collector) readLastRun(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastRunTimeout)
	defer cancel()
	if rec, err := c.records.Read(ctx, db.CollectorCursorKey); err == nil && db.Visible(rec) {
		c.stats.setLastRun(rec.Timestamp.Time())
	}
}

// InitCursors initializes the cursors of a new storage. The cursors record up to which hour the
// reviews and the trash have been processed. Without them, the first garbage collection and the
// commands fsck, scrub, and du would look up the lists of every hour since timescale.Epoch.
//
// Call InitCursors before writing any data to the storage. It only logs a failure, because missing
// cursors cost nothing but time.
func (c *Collector) InitCursors(ctx context.Context) { c.logInit(ctx, c.initCursors(ctx, true)) }

// InitReviews is like InitCursors, for a storage that only the storage driver has used. It leaves
// the trash's cursor alone, because the driver may have left trash from any time.
func (c *Collector) InitReviews(ctx context.Context) { c.logInit(ctx, c.initCursors(ctx, false)) }

func (c *Collector) logInit(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		c.opt.Logger.Debug("cannot find out whether the storage is new; the first garbage collection takes longer", "error", err)
	}
}

func (c *Collector) initCursors(ctx context.Context, isTrashEmpty bool) error {
	ctx, cancel := context.WithTimeout(ctx, lastRunTimeout)
	defer cancel()
	isNew, err := c.isStorageNew(ctx)
	if err != nil {
		return err
	}
	if !isNew {
		return nil
	}
	now := c.opt.Now()
	hour := db.HourOf(now)
	if now.Before(images.ClockFloor) {
		return nil
	}
	// The collector's cursor marks the storage as initialized, so write it only after the trash has
	// been initialized.
	if isTrashEmpty {
		if err := c.records.InitTrash(ctx); err != nil {
			return err
		}
	}
	return c.newCollection(scheduled).writeCursor(ctx, reviewCursor{due: hour, final: hour, orphansUntil: now})
}

// isStorageNew reports whether the storage has no cursor and no repository, and no server has used
// it before the current hour.
func (c *Collector) isStorageNew(ctx context.Context) (bool, error) {
	found, err := c.records.ReadAll(ctx, db.CollectorCursorKey, db.SharedSecretKey)
	if err != nil {
		return false, err
	}
	cursor, secret := found[0], found[1]
	// The first request, or another member of a cluster, may just have created the secret.
	wasUsedEarlier := secret != nil && db.HourOf(secret.Mtime.Time()) != db.HourOf(c.opt.Now())
	if cursor != nil || wasUsedEarlier {
		return false, nil
	}
	repositories, err := c.records.SalvageList(ctx, db.CatalogList)
	return err == nil && repositories.Empty(), err
}
