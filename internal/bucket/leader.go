package bucket

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

const (
	// stepInterval is how often the leader decides whether to start a round.
	stepInterval = 200 * time.Millisecond
	// renewInterval is how often the leader renews its lease, and how often every process reads the
	// status.
	renewInterval = 5 * time.Second
	leaseDuration = 20 * time.Second
	// sweepRetry is the minimum time that a process waits after one sweep before it starts another.
	sweepRetry = time.Hour
	// evictInterval is the time between two checks for blobs to evict (evict.Evictor.Pass).
	evictInterval = time.Second

	smallUploads = 32
	largeUploads = 2
)

// acquireLease takes the lease if it is available, and reports whether this process now holds it.
func (b *Backup) acquireLease(ctx context.Context) (bool, error) {
	last, err := reportRecord.Load(ctx, b.store)
	if err != nil {
		return false, err
	}
	beat := readHeartbeat(ctx, b.store, &last.Value)
	if !b.lease.Available(lease.Term{Holder: beat.Holder, Renewed: beat.Renewed}) {
		return false, nil
	}
	last.Value = b.withTerm(report{})
	err = last.Save(ctx)
	if errors.Is(err, kv.ErrStale) {
		return false, nil
	}
	return err == nil, err
}

// renewLease stores next, a report with the leader's progress and errors. The record that holds the
// report also serves as the lease, so this write renews the lease. If another process has taken the
// lease, renewLease stores nothing, and sets lost to true.
func (b *Backup) renewLease(ctx context.Context, next report) (lost bool, err error) {
	// Try twice. On Elliptics groups, an earlier renewal that reported a failure can still take
	// effect, and then makes this compare-and-swap fail.
	for range 2 {
		var last *state.Record[report]
		last, err = reportRecord.Load(ctx, b.store)
		if err != nil {
			return false, err
		}
		if last.Value.Holder != b.lease.Holder() {
			return true, nil
		}
		next = b.withTerm(next)
		if b.canRenewInMemory(last.Value, next) {
			break
		}
		last.Value = next
		if err = last.Save(ctx); !errors.Is(err, kv.ErrStale) {
			break
		}
	}
	if err != nil {
		return false, err
	}
	return false, b.beat(&next)
}

// withTerm returns a copy of r that names this process as the lease holder, with the current time
// as the lease's renewal time. It also fills in the bucket's URL.
func (b *Backup) withTerm(r report) report {
	r.URL = b.bucket.String()
	r.Holder = b.lease.Holder()
	r.Renewed = b.opt.Now()
	return r
}

// releaseLease gives up the lease, so that the next leader need not wait for it to expire.
func (b *Backup) releaseLease(ctx context.Context) error {
	last, err := reportRecord.Load(ctx, b.store)
	if err != nil {
		return err
	}
	if last.Value.Holder != b.lease.Holder() {
		return nil
	}
	last.Value.Holder = ""
	return last.Save(ctx)
}

// leader runs the goroutines of the process that holds the lease.
type leader struct {
	*Backup
	scheduler                     *scheduler
	uploads                       *uploader
	changed, needCheck, needSweep chan struct{}

	mu                 sync.Mutex
	report             report
	sweepErr, evictErr error
}

func newLeader(b *Backup) *leader {
	s := newScheduler(b)
	return &leader{Backup: b, scheduler: s, uploads: s.publisher.uploads, changed: make(chan struct{}, 1), needCheck: make(chan struct{}), needSweep: make(chan struct{})}
}

func (b *Backup) roundTask() *task.Task { return b.opt.Tasks.Task("backup") }

func (b *Backup) cleanupTask() *task.Task { return b.opt.Tasks.Task("bucket cleanup") }

// run starts the goroutines for rounds, uploads, sweeps, repairs, and eviction, and keeps renewing
// the lease. When ctx ends or the lease is lost, it stops the goroutines, and releases the lease.
func (l *leader) run(ctx context.Context) {
	l.leading.Store(l.uploads)
	defer l.leading.Store(nil)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	if !l.opt.KeepInPlace {
		wg.Go(func() { l.evictLoop(ctx) })
	}
	wg.Go(func() { l.roundLoop(ctx) })
	wg.Go(func() { l.dailyLoop(ctx) })
	wg.Go(func() { l.repairLoop(ctx) })
	for range smallUploads {
		wg.Go(func() { l.uploads.work(ctx, smallQueue) })
	}
	for range largeUploads {
		wg.Go(func() { l.uploads.work(ctx, largeQueue) })
	}
	l.renewLoop(ctx)
	cancel()
	wg.Wait()
	l.markStop(context.WithoutCancel(ctx))
	release, stop := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer stop()
	_ = l.releaseLease(release) // If this fails, the lease expires by itself.
}

func (l *leader) renewLoop(ctx context.Context) {
	for {
		// Ignore both errors, because Refresh puts a failure of the storage into the status.
		lost, _ := l.renew(ctx)
		_ = l.Refresh(ctx)
		if lost {
			return
		}
		select {
		case <-l.changed:
		case <-time.After(renewInterval):
		case <-ctx.Done():
			return
		}
	}
}

// renew stores the leader's latest progress and errors for the status, which also renews the lease.
func (l *leader) renew(ctx context.Context) (lost bool, err error) {
	l.mu.Lock()
	r := l.report
	r.EvictionError = errorText(l.evictErr)
	l.mu.Unlock()
	l.uploads.describe(&r)
	return l.renewLease(ctx, r)
}

func (l *leader) roundLoop(ctx context.Context) {
	for ctx.Err() == nil {
		if l.scheduler.step(ctx) && ctx.Err() == nil {
			l.finishRound(ctx)
		}
		l.scheduler.rest(ctx)
	}
}

// finishRound reports the outcome of a round, and starts the daily work that is due.
func (l *leader) finishRound(ctx context.Context) {
	r := l.scheduler.report()
	l.mu.Lock()
	cleanupErr := cmp.Or(l.scheduler.publisher.cleanupErr, l.sweepErr)
	r.CleanupError = errorText(cleanupErr)
	l.report = r
	l.mu.Unlock()
	loop.Wake(l.changed)
	l.uploads.describe(&r)
	switch {
	case errors.Is(l.scheduler.failure, errDrill):
		l.roundTask().Skip()
	case r.Error != "":
		l.roundTask().Report(ctx, errors.New(r.Error))
	default:
		l.roundTask().Report(ctx, nil)
		l.cleanupTask().Report(ctx, cleanupErr)
	}
	switch {
	case l.scheduler.failure != nil:
	case l.scheduler.publisher.sweepDue:
		loop.Wake(l.needSweep)
	case l.isCheckDue():
		loop.Wake(l.needCheck)
	}
}

// dailyLoop checks the inventory and sweeps, never both at once.
func (l *leader) dailyLoop(ctx context.Context) {
	for {
		select {
		case <-l.needCheck:
			if l.checkInventory(ctx) != nil {
				_ = sleep.For(ctx, sweepRetry)
			}
			continue
		case <-l.needSweep:
		case <-ctx.Done():
			return
		}
		_ = l.checkInventory(ctx) // The sweep reports a failing bucket.
		err := l.sweep(ctx)
		l.mu.Lock()
		l.sweepErr = err
		l.mu.Unlock()
		// The publisher keeps requesting a sweep until it notices that one has run, which happens
		// only when it writes its next snapshot. In an idle registry, that takes up to an hour.
		// Pause a little longer than that, to avoid a needless second sweep.
		_ = sleep.For(ctx, sweepRetry+5*interval)
	}
}

func (l *leader) evictLoop(ctx context.Context) {
	passes := l.opt.Tasks.Task("eviction")
	defer passes.Skip()
	var written <-chan struct{}
	for pause := time.Duration(0); loop.Rest(ctx, written, pause, interval) == nil; {
		written = l.opt.Writes.Next()
		err := l.scheduler.evictor.Pass(ctx)
		l.mu.Lock()
		l.evictErr = err
		l.mu.Unlock()
		if err != nil {
			pause = min(max(2*pause, evictInterval), evictRetry)
		} else {
			pause = evictInterval
		}
		if err != nil || l.opt.Local > 0 || l.Status().Evicts {
			written = nil // The next pass also depends on the free space and on the bucket.
		}
		switch {
		case err != nil:
			passes.Report(ctx, err)
		case l.opt.Local > 0:
			passes.Report(ctx, nil)
		default:
			passes.Skip()
		}
	}
}
