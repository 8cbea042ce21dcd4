package clockguard

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// evidence is what the storage tells about the time. Unknown times are zero.
type evidence struct {
	timers    timers
	lastUse   time.Time        // see Guard.LastUse
	cursor    time.Time        // stands in for lastUse until a new storage has a lease
	futureUse format.Timestamp // of the lease or its stand-in; 0 unless it is from the future
	hasLease  bool
}

// evidenceKeys names records that a registry overwrites even if they are from the future. The
// lease must be read before the cursor.
var evidenceKeys = []string{db.CollectorLeaseKey, db.DowntimeKey, db.CollectorCursorKey}

func (g *Guard) readEvidence(ctx context.Context) (e evidence, _ error) {
	for _, key := range evidenceKeys {
		rec, err := g.records.Read(ctx, key)
		if err != nil && !kv.IsUnreadable(err) { // A damaged record must not stop the cleanup.
			return e, err
		}
		if db.Visible(rec) {
			e.add(rec, g.opt.Now())
		}
	}
	return e, nil
}

func (e *evidence) add(rec *format.Record, now time.Time) {
	switch rec.Name {
	case db.DowntimeKey:
		e.timers = parseTimers(rec, now)
	case db.CollectorLeaseKey:
		e.hasLease = true
	}
	standsInForLease := rec.Name == db.CollectorCursorKey && !e.hasLease
	written := rec.Timestamp.Time()
	switch {
	case rec.Timestamp.IsFuture(now):
		if rec.Name == db.CollectorLeaseKey || standsInForLease {
			e.futureUse = rec.Timestamp
		}
	case rec.Name == db.CollectorCursorKey:
		e.cursor = written
	case written.After(e.lastUse):
		e.lastUse = written
	}
}

// LastUse returns when a registry last took the lease or stored its timers, or zero. It ignores
// times from the future.
func (g *Guard) LastUse(ctx context.Context) (time.Time, error) {
	e, err := g.readEvidence(ctx)
	return e.lastUse, err
}

// Downtime returns the start of downtime after which clients have not yet had a day to pull their
// images, or zero. It also works in a command that runs before any registry has resumed.
func (g *Guard) Downtime(ctx context.Context) (time.Time, error) {
	e, err := g.readEvidence(ctx)
	e.timers.noteDowntime(e.lastUse, g.opt.Now())
	if err != nil {
		return time.Time{}, err
	}
	if e.timers.pullsIn == 0 {
		return time.Time{}, nil
	}
	return e.timers.downSince, nil
}
