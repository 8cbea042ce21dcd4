package gc

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

// leaseDuration is how long the garbage collection lease lasts. It is twice the average interval
// between runs, so the holder's next run renews the lease before it expires.
const leaseDuration = 2 * runInterval

// newLease returns the garbage collection lease for the given holder name. If holder is empty, a
// random name is used.
func (c *Collector) newLease(holder string) *lease.Lease {
	return lease.New(lease.Options{Duration: leaseDuration, Holder: holder, Now: c.opt.Now})
}

// mayCollect takes the lease, unless the clock may be wrong. The lease's time is evidence for the
// next start, so a wrong clock must not replace it.
func (c *Collector) mayCollect(ctx context.Context, l *lease.Lease) (bool, error) {
	if err := c.clock.Update(ctx); err != nil {
		return false, err
	}
	if c.clock.IsPaused(ctx) {
		return false, nil
	}
	return c.takeLease(ctx, l)
}

// takeLease tries to take the garbage collection lease, and reports whether this registry may
// collect garbage now. The lease is not renewed during a run, because concurrent runs are safe and
// only waste work. The timestamp of the lease's record tells when the lease was last taken.
func (c *Collector) takeLease(ctx context.Context, l *lease.Lease) (bool, error) {
	ctx = kv.Reclaim(ctx)
	rec, err := c.records.Read(ctx, db.CollectorLeaseKey)
	// The lease only avoids duplicate work, so collect without it if its record is unreadable. The
	// scrub command reports the damaged record.
	if kv.IsUnreadable(err) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if db.Visible(rec) && !l.Available(lease.Term{Holder: string(rec.Inline), Renewed: rec.Timestamp.Time()}) {
		return false, nil
	}
	ts := c.records.Now()
	mine := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.CollectorLeaseKey, Inline: []byte(l.Holder())}
	// If a registry with a wrong clock has written the lease, its timestamp is in the future, and
	// an ordinary write would lose to it. Reset overwrites the record regardless of its timestamp.
	if rec != nil && c.records.FromTheFuture(rec.Timestamp) {
		return true, c.records.Reset(ctx, mine)
	}
	if err := c.records.Write(ctx, mine); err != nil {
		return false, err
	}
	rec, err = c.records.Read(ctx, db.CollectorLeaseKey)
	return err == nil && rec != nil && (rec.Unknown() || string(rec.Inline) == l.Holder()), err
}

// LastRun returns when a registry was last known to run (at), and by when any registry that is
// still running will show that again. Both times are zero if they are unknown.
func (c *Collector) LastRun(ctx context.Context) (at, again time.Time, err error) {
	at, err = c.clock.LastUse(ctx)
	if err != nil {
		return at, again, err
	}
	if at.IsZero() {
		return at, again, nil
	}
	return at, at.Add(leaseDuration), nil
}
