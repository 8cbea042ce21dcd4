package gc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/clockguard"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// EmptyTrash removes the content that has been in the trash long enough for running downloads to
// finish, and returns the number of removed chunks. Every group must be reachable.
func (c *Collector) EmptyTrash(ctx context.Context) (chunks int, err error) {
	r, err := c.records.EmptyTrash(ctx)
	return r.Chunks, err
}

// EmptyTrashNow removes the content in the trash without waiting for running downloads to finish.
// It keeps the content of uploads, because they may be completing concurrently.
func (c *Collector) EmptyTrashNow(ctx context.Context) (chunks int, err error) {
	r, err := c.records.EmptyTrashNow(ctx, func(name string) bool { return strings.HasPrefix(name, db.UploadKey("")) })
	return r.Chunks, err
}

// Start collects garbage, applies retention rules, and empties the trash in the background. The
// returned function stops this work and waits for it to end. A read-only registry only observes the
// runs of the others.
func (c *Collector) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	if c.opt.ReadOnly {
		loops.Go(func() { c.observeRuns(ctx) })
	} else {
		s := &scheduler{Collector: c, lease: c.newLease("")}
		loops.Go(func() { s.collectPeriodically(ctx) })
		loops.Go(func() { c.removeOrphanedNamesAfterStart(ctx) })
		loops.Go(func() { c.storePullsPeriodically(ctx) })
	}
	return sync.OnceFunc(func() {
		cancel()
		loops.Wait()
		c.flush()
	})
}

// observeRuns keeps the time of the other registries' last run current, until ctx ends.
func (c *Collector) observeRuns(ctx context.Context) {
	for range loop.NowAndEvery(ctx, runInterval) {
		c.readLastRun(ctx)
	}
}

// A scheduler decides when a registry collects garbage and applies the retention rules.
type scheduler struct {
	*Collector
	lease          *lease.Lease
	hasLeaseFailed bool
	retry          time.Duration // the pause after a failure; 0 after a success
	lastAttempt    time.Time
	lastRetention  time.Time
	reclaimEnd     time.Time // the end of the current ReclaimDelay
}

// collectPeriodically collects garbage after each pause, and when a disk is full, until ctx ends.
func (s *scheduler) collectPeriodically(ctx context.Context) {
	s.InitCursors(ctx)
	_ = s.recordGrace(ctx) // Each run records it too.
	// Create the shared secret now, before the disks can fill up. A failure is ignored, because the
	// first use of the secret tries to create it again.
	_, _ = s.images.SharedSecret(ctx)
	_ = s.clock.Update(ctx) // mayCollect tries again, and reports a failure.
	s.readLastRun(ctx)
	pause := firstPause(s.opt.Now().Sub(s.Stats().Completed))
	for {
		if s.clock.IsPaused(ctx) {
			pause = min(pause, clockguard.UpdateInterval)
		}
		isFull := s.waitForNextRun(ctx, pause, s.reclaimEnd)
		if ctx.Err() != nil {
			return
		}
		s.readLastRun(ctx)
		s.attempt(ctx, isFull)
		pause = cmp.Or(s.retry, nextPause())
	}
}

// attempt collects garbage if the clock and the lease allow it.
func (s *scheduler) attempt(ctx context.Context, isFull bool) {
	if s.opt.Now().Before(images.ClockFloor) {
		return // The system clock has not been set yet.
	}
	if isFull {
		s.removeIdleUploads(ctx)
		s.reclaimEnd = time.Now().Add(ReclaimDelay)
		if time.Since(s.lastAttempt) < minRunInterval {
			return
		}
	}
	if isFull || !s.clock.IsPaused(ctx) {
		s.lastAttempt = time.Now()
	}
	retention := s.records.Tasks().Task("retention")
	holdsLease, err := s.mayCollect(ctx, s.lease)
	switch {
	case err != nil:
		s.task().Report(ctx, err)
		s.retry = firstRetry
	case holdsLease:
		s.retainAndCollect(ctx, retention)
	default:
		s.task().Skip()
		retention.Skip()
		if isFull && s.clock.IsPaused(ctx) { // A full disk cannot wait.
			s.runOnce(ctx)
		}
		s.retry = 0
	}
	s.hasLeaseFailed = err != nil
}

// retainAndCollect does the work of the lease's holder.
func (s *scheduler) retainAndCollect(ctx context.Context, retention *task.Task) {
	if s.hasLeaseFailed {
		s.task().Skip() // Outside the window, no run would clear that failure.
	}
	var retentionErr error
	if now := s.opt.Now(); now.Sub(s.lastRetention) >= retentionInterval {
		retentionErr = s.runRetention(ctx)
		retention.Report(ctx, retentionErr)
		if retentionErr == nil {
			s.lastRetention = now
		}
	}
	hasFailed := s.runOnce(ctx)
	if hasFailed || retentionErr != nil {
		s.retry = min(max(2*s.retry, firstRetry), runInterval)
	} else {
		s.retry = 0
	}
	s.measureGarbage(ctx)
}

const (
	// pollInterval is how often the collector checks whether a write was refused for lack of space.
	pollInterval = time.Second
	// ReclaimDelay is the time that the storage nodes get to reclaim disk space after the collector
	// has reacted to a full disk. Writes that are refused during this delay do not make the
	// collector remove more data.
	ReclaimDelay = 30 * time.Second
	// minRunInterval is the minimum time between two garbage collection runs that are triggered by
	// a full disk.
	minRunInterval = timescale.Hour / 12
	// firstRetry is the pause after a failure, which the status reports until the next success. It
	// doubles with each failed run.
	firstRetry = timescale.Hour / 240
)

// waitForNextRun waits for the given pause. If a write is refused for lack of space, it returns
// early, with full set to true. It ignores refusals up to handledUntil, because the caller has
// already reacted to them.
func (c *Collector) waitForNextRun(ctx context.Context, pause time.Duration, handledUntil time.Time) (full bool) {
	if c.background.Refused == nil {
		_ = sleep.For(ctx, pause) // the caller checks ctx
		return false
	}
	waiting, cancel := context.WithTimeout(ctx, pause)
	defer cancel()
	for range loop.OnSignal(waiting, c.background.Refusals, pollInterval, pause) {
		if c.background.Refused().After(handledUntil) {
			return true
		}
	}
	return c.background.Refused().After(handledUntil)
}

// removeIdleUploads removes idle uploads, to make room on a full disk.
func (c *Collector) removeIdleUploads(ctx context.Context) {
	n, bytes, err := c.freeSpace(ctx)
	hasFailed := err != nil && ctx.Err() == nil
	if n > 0 || hasFailed {
		c.opt.Logger.Warn("the storage is full: removed idle uploads", "uploads", n, "bytes", bytes, "error", err)
	}
}

const retentionInterval = 6 * timescale.Hour

// runRetention applies the retention rules and logs each deletion.
func (c *Collector) runRetention(ctx context.Context) error {
	n := 0
	err := c.ApplyRetention(ctx, false, func(e Expired) {
		c.background.Expired(e)
		n++
		if n <= maxExpiredLogged {
			c.opt.Logger.Info("deleted by a retention rule; undelete can restore it within the grace period",
				"repository", e.Repository, "tag", e.Tag, "digest", e.Digest, "rule", e.Rule, "why", e.Why)
		}
	})
	if n > 0 {
		c.opt.Logger.Info("applied the retention rules", "deleted", n)
	}
	return err
}

// maxExpiredLogged limits how many deletions one run of the retention rules writes to the log.
const maxExpiredLogged = 1000

// storePullsInterval is how often pull times are written to the storage. The retention rules of
// other processes cannot see a pull until its time has been written.
const storePullsInterval = time.Second

// storePullsRest replaces storePullsInterval while nothing is pulled. The task's last success then
// still shows that it runs.
const storePullsRest = time.Minute

// storePullsPeriodically stores the recorded pulls until ctx ends.
func (c *Collector) storePullsPeriodically(ctx context.Context) {
	for range loop.OnSignal(ctx, c.images.NewPulls(), storePullsInterval, storePullsRest) {
		if c.opt.Now().Before(images.ClockFloor) || c.clock.Cached().WhyRefused() != "" {
			// The pulls stay in memory until the clock is corrected, or they would look old.
			c.images.NewPulls().Notify()
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, c.opt.Timeout)
		c.records.Tasks().Task("pull-times").Report(ctx, c.images.StorePulls(attempt))
		cancel()
	}
}

// flush is called at shutdown. It writes the pull times and the uptime that are not stored yet.
func (c *Collector) flush() {
	ctx, cancel := context.WithTimeout(context.Background(), storePullsTimeout)
	defer cancel()
	if err := c.images.StorePulls(ctx); err != nil {
		c.opt.Logger.Warn("cannot record the latest pulls", "error", err)
	}
	_ = c.clock.Flush(ctx) // A failure only prolongs a pause.
}

// storePullsTimeout limits how long storing the pull times may delay a shutdown.
const storePullsTimeout = 3 * time.Second

// errWindowOver cancels a run when the configured garbage collection window ends.
var errWindowOver = errors.New("the garbage collection window is over; will continue in the next window")

func (c *Collector) task() *task.Task { return c.records.Tasks().Task("garbage-collection") }

// runOnce collects garbage once and logs the result. An interrupted run has not failed.
func (c *Collector) runOnce(ctx context.Context) (hasFailed bool) {
	if window := c.background.Window; window != nil {
		left := window(c.opt.Now())
		if left <= 0 {
			return false
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, left, errWindowOver)
		defer cancel()
	}
	begun := c.opt.Now()
	result, trash, err := c.runAndEmptyTrash(ctx)
	took := c.opt.Now().Sub(begun)
	c.task().Report(ctx, err) // Report ignores the error if ctx has ended.
	switch {
	case errors.Is(err, context.Canceled):
	case errors.Is(context.Cause(ctx), errWindowOver):
		c.stats.addRun(result, trash.Chunks, trash.Waiting, c.opt.Now(), took, nil)
	default:
		c.stats.addRun(result, trash.Chunks, trash.Waiting, c.opt.Now(), took, err)
	}
	c.logRun(ctx, result, trash.Chunks, took, err)
	return err != nil && ctx.Err() == nil
}

// runAndEmptyTrash empties the trash after a run that has finished, even if it has skipped records.
func (c *Collector) runAndEmptyTrash(ctx context.Context) (Result, store.Reaped, error) {
	result, runErr := c.Run(ctx, RunOptions{Rate: c.background.Rate})
	if runErr != nil && !errors.Is(runErr, store.ErrSkipped) {
		return result, store.Reaped{}, runErr
	}
	c.stats.setLastRun(c.opt.Now())
	trash, err := c.records.EmptyTrash(ctx)
	return result, trash, cmp.Or(err, runErr)
}

func (c *Collector) logRun(ctx context.Context, r Result, chunks int, took time.Duration, err error) {
	level := slog.LevelInfo
	fields := []any{
		"notes", r.Reviews, "memberships", r.Links, "blobs", r.Blobs, "bytes", r.Bytes,
		"manifests", r.Manifests, "forgotten", r.Erased, "uploads", r.Uploads, "chunks", chunks,
		"condemned", r.Condemned, "young", r.Postponed, "took", took.Round(time.Millisecond),
	}
	switch {
	case err == nil:
	case ctx.Err() != nil: // shutdown, or the end of the window
		fields = append(fields, "ended", context.Cause(ctx))
	default:
		level = slog.LevelWarn
		fields = append(fields, "ended", err)
	}
	c.opt.Logger.Log(ctx, level, "collected garbage", fields...)
}
