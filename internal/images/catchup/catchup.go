// Package catchup lets one of the registries on a set of Elliptics groups run check.CatchUp after a
// group has missed writes, or after a process was killed.
package catchup

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/images/lease"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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

// Start marks gaps for killed processes, and catches up at the given rate, unless that is 0. It
// does nothing if the store has only one group. The function reconnects counts the times that a
// node has returned. A return ends the pause after a failed pass, because a restart often removes
// the cause. The returned function stops the background work.
func Start(records *store.Records, bytesPerSecond int64, reconnects func() uint64) (stop func()) {
	if len(records.Groups().IDs) == 1 {
		return func() {}
	}
	stopObserving := loop.Start(context.Background(), (&observer{records: records}).run)
	if bytesPerSecond == 0 {
		return stopObserving
	}
	w := &worker{
		records:    records,
		lease:      lease.New(lease.Options{Duration: leaseDuration}),
		limiter:    throttle.New(bytesPerSecond, bytesPerSecond),
		reconnects: reconnects,
	}
	stopCopying := loop.Start(context.Background(), w.run)
	return func() {
		stopObserving()
		stopCopying()
	}
}

type worker struct {
	records    *store.Records
	lease      *lease.Lease
	limiter    *throttle.Limiter
	reconnects func() uint64
}

func (w *worker) run(ctx context.Context) {
	task := w.records.Tasks().Task(taskName)
	pause := interval
	var nextPass time.Time
	var reconnectsAtPass uint64
	for range loop.Every(ctx, interval) {
		if !w.isDue(ctx) {
			task.Report(ctx, nil)
			pause = interval
			nextPass = time.Time{}
			continue
		}
		if time.Now().Before(nextPass) && w.reconnects() == reconnectsAtPass {
			continue
		}
		reconnectsAtPass = w.reconnects()
		task.Skip() // A pass can take hours, and the pauses show an error that recurs.
		err := w.pass(ctx)
		if errors.Is(err, errLeaseHeld) {
			continue
		}
		task.Report(ctx, err)
		nextPass = time.Now().Add(pause)
		pause = min(2*pause, maxPause)
	}
}

// Obstacle returns why missed writes cannot be copied now, with the remedy, or "" if this process
// knows of no reason.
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
	return err == nil && len(marks) > 0 && groups.CheckHealthy(ctx) == nil
}

// pass runs check.CatchUp while this process holds the lease.
func (w *worker) pass(ctx context.Context) error {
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
	if err := check.CatchUp(ctx, w.records, w.limiter.Wait); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	w.records.Options().Logger.Info("copied the writes that groups had missed")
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
