// Package catchup lets one of the registries on a set of Elliptics groups run check.CatchUp after a
// group has missed writes, a read has found a damaged replica, or a process was killed. That
// registry also verifies all replicas once in 28 days.
package catchup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

const (
	// interval is the pause between two checks for work, and between two renewals of the lease.
	interval = 20 * time.Second
	// maxPause limits the pause, which doubles after each pass that leaves work, because a pass
	// scans all groups.
	maxPause = time.Hour

	taskName      = "catch-up"
	leaseName     = "elliptics-registry:catch-up"
	leaseDuration = 3 * interval
)

// Options configure Start.
type Options struct {
	// Rate limits catching up and verification, in bytes per second. Zero turns both off.
	Rate int64
	// Verifies turns on the verification.
	Verifies bool
	// Reconnects counts the times that a node has returned. A return ends the pause after a failed
	// pass, because a restart often removes the cause.
	Reconnects func() uint64
}

// Start marks gaps for killed processes, catches up, and verifies. It does nothing if the store has
// only one group. The returned function stops the background work.
func Start(records *store.Records, opt Options) (stop func()) {
	if len(records.Groups().IDs) == 1 {
		return func() {}
	}
	stopObserving := loop.Start(context.Background(), (&observer{records: records}).run)
	if opt.Rate == 0 {
		return stopObserving
	}
	w := &worker{
		Options: opt,
		records: records,
		lease:   lease.New(lease.Options{Duration: leaseDuration}),
		limiter: throttle.New(opt.Rate, opt.Rate),
		pause:   interval,
	}
	stopCopying := loop.Start(context.Background(), w.run)
	return func() {
		stopObserving()
		stopCopying()
	}
}

type worker struct {
	Options
	records *store.Records
	lease   *lease.Lease
	limiter *throttle.Limiter

	pause            time.Duration // after the next pass
	nextPass         time.Time
	reconnectsAtPass uint64
}

func (w *worker) run(ctx context.Context) {
	lastVerification := time.Now()
	for range loop.Every(ctx, interval) {
		w.catchUp(ctx)
		if w.Verifies && time.Since(lastVerification) >= time.Hour {
			w.verify(ctx)
			lastVerification = time.Now()
		}
	}
}

// catchUp runs a pass if one is due.
func (w *worker) catchUp(ctx context.Context) {
	task := w.records.Tasks().Task(taskName)
	if !w.isDue(ctx) {
		task.Report(ctx, nil)
		w.pause = interval
		w.nextPass = time.Time{}
		return
	}
	if time.Now().Before(w.nextPass) && w.Reconnects() == w.reconnectsAtPass {
		return
	}
	w.reconnectsAtPass = w.Reconnects()
	task.Skip() // A pass can take hours, and the pauses show an error that recurs.
	err := w.withLease(ctx, func(ctx context.Context) error { return check.CatchUp(ctx, w.records, w.limiter.Wait) })
	if errors.Is(err, errLeaseHeld) {
		return
	}
	if err == nil {
		w.records.Options().Logger.Info("copied the writes that groups had missed")
	}
	task.Report(ctx, err)
	w.nextPass = time.Now().Add(w.pause)
	w.pause = min(2*w.pause, maxPause)
}

// verify verifies the batches that are due. Catching up is more urgent, so it runs in between.
func (w *worker) verify(ctx context.Context) {
	err := check.VerifyUntil(ctx, w.records, check.Today(w.records), func(ctx context.Context, prefix byte) error {
		w.catchUp(ctx)
		return w.withLease(ctx, func(ctx context.Context) error { return check.VerifyReplicas(ctx, w.records, prefix, w.limiter.Wait) })
	})
	task := w.records.Tasks().Task(check.VerificationTask)
	switch {
	case err == nil:
		task.Report(ctx, nil)
	case errors.Is(err, errLeaseHeld), w.records.Groups().CheckHealthy(ctx) != nil: // An outage is a problem of its own.
		task.Skip()
	default:
		task.Report(ctx, fmt.Errorf("cannot verify the replicas: %w", err))
	}
}

// Obstacle returns why groups cannot catch up or be healed now, with the remedy, or "" if this
// process knows of no reason.
func Obstacle(ctx context.Context, records *store.Records) string {
	err := records.Groups().CheckHealthy(ctx)
	if err != nil && ctx.Err() != nil {
		return "a group does not answer; restart its server"
	}
	if err != nil {
		return err.Error()
	}
	for _, t := range records.Tasks().Statuses() {
		if t.Name == taskName {
			return t.Error
		}
	}
	return ""
}

// isDue ignores errors, because Obstacle reports them.
func (w *worker) isDue(ctx context.Context) bool {
	groups := w.records.Groups()
	marks, err := groups.GapMarks(ctx)
	if err != nil {
		return false
	}
	damaged, _ := w.records.DamagedGroups(ctx)
	return len(marks)+len(damaged) > 0 && groups.CheckHealthy(ctx) == nil
}

// withLease calls work while this process holds the lease.
func (w *worker) withLease(ctx context.Context, work func(context.Context) error) error {
	if err := w.takeLease(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopRenewing := loop.Start(ctx, func(ctx context.Context) {
		for range loop.Every(ctx, interval) {
			if err := w.takeLease(ctx); errors.Is(err, errLeaseHeld) {
				cancel(err)
			}
		}
	})
	defer stopRenewing()
	if err := work(ctx); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

var errLeaseHeld = errors.New("another registry is catching up")

// takeLease takes or renews the lease. If two processes take it at once, one of them notices that
// at its next renewal.
func (w *worker) takeLease(ctx context.Context) error {
	term, err := w.records.Read(ctx, leaseName)
	if err != nil {
		return err
	}
	if term.Exists() && !w.lease.Available(lease.Term{Holder: string(term.Inline), Renewed: term.Timestamp.Time()}) {
		return errLeaseHeld
	}
	now := w.records.Now()
	// Reset also replaces a term that a wrong clock has dated in the future.
	return w.records.Reset(ctx, &format.Record{State: format.StateLive, Timestamp: now, Mtime: now, Name: leaseName, Inline: []byte(w.lease.Holder())})
}
