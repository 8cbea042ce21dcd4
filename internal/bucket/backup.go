package bucket

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Options configure a Backup.
type Options struct {
	// History is how far back a restore can go. If it is 0, nothing expires or is swept.
	History time.Duration
	// Local is how many bytes of blobs above evict.MaxResident stay on the disk. If it is 0, all
	// blobs stay, and evicted blobs return. The store must read from the bucket in either case; see
	// evict.Attach.
	Local int64
	// KeepInPlace turns off both eviction and the return of blobs.
	KeepInPlace bool
	// Shortage returns how many bytes must leave the disk regardless of Local. Default: none.
	Shortage func(context.Context) int64
	// Free returns how many more bytes the disk can hold. Default: any number.
	Free func() int64
	// MayEvict returns the reason why eviction must wait, or nil. Default: always nil.
	MayEvict func(begun bool) error
	// Tokens calls f with the stored form of each token. If it is nil, tokens are left out.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// Exclusive says that no other process serves the storage, so that the lease of a crashed
	// process need not run out first.
	Exclusive bool
	// Tasks receives the outcome of each round and sweep, and Logger receives other messages. Both
	// may be nil.
	Tasks  *task.Runner
	Logger *slog.Logger
	// Now returns the time. Default: time.Now.
	Now func() time.Time
}

const (
	// interval is the time between two rounds. An idle round costs one request.
	interval = 30 * time.Second
	// pollInterval is how often the leaseholder looks for calls of Sync, and how often Sync looks
	// for the result.
	pollInterval = 100 * time.Millisecond
	// renewInterval is how often the leaseholder renews its lease, and how often every process
	// reads the status.
	renewInterval = 5 * time.Second
	leaseDuration = 20 * time.Second
	// sweepRetry is the minimum time between two sweeps of one process.
	sweepRetry = time.Hour
	// evictInterval is the time between two passes of the evictor, and the minimum time between two
	// rounds that it asks for.
	evictInterval = time.Second
	// evictRetry is the longest pause after a failed round, upload, or pass of a registry that
	// evicts, whose disk fills in the meantime.
	evictRetry = 5 * time.Second

	smallUploads = 32
	largeUploads = 2
)

// Backup copies a registry to a bucket. It is safe for concurrent use.
type Backup struct {
	store  *images.Store
	bucket *layout.Bucket
	opt    Options
	holder string // identifies this process in the lease
	status atomic.Pointer[Status]

	// Tests lower these sizes: the bytes in a part of an upload, and the entries in a part of the
	// catalog.
	partSize    int64
	maxResident int64
	catalogPart int
}

// New returns a Backup. It does no I/O.
func New(store *images.Store, bucket *layout.Bucket, opt Options) *Backup {
	opt.Logger = cmp.Or(opt.Logger, slog.New(slog.DiscardHandler))
	opt.Tasks = cmp.Or(opt.Tasks, task.NewRunner(nil))
	if opt.Now == nil {
		opt.Now = time.Now
	}
	if opt.Shortage == nil {
		opt.Shortage = func(context.Context) int64 { return 0 }
	}
	if opt.Free == nil {
		opt.Free = func() int64 { return math.MaxInt64 }
	}
	if opt.MayEvict == nil {
		opt.MayEvict = func(bool) error { return nil }
	}
	b := &Backup{store: store, bucket: bucket, opt: opt, holder: bucket.NewID(), partSize: defaultPartSize, maxResident: evict.MaxResident}
	b.status.Store(&Status{URL: bucket.String(), State: StateStopped})
	return b
}

// Status returns the status as of the last Refresh, which Run calls every few seconds.
func (b *Backup) Status() Status { return *b.status.Load() }

// Refresh reads the status from the registry's records.
func (b *Backup) Refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewInterval)
	defer cancel()
	s, err := readStatus(ctx, b.store, b.opt.Now())
	if err != nil { // Keep the last figures, but report the failure.
		s = b.Status()
		s.Error, s.State = "cannot read the state of the backup: "+err.Error(), StateFailing
	}
	s.URL = b.bucket.String()
	b.status.Store(&s)
	return err
}

// Run backs up the registry whenever this process holds the lease, until ctx ends.
func (b *Backup) Run(ctx context.Context) {
	rounds, sweeps := b.opt.Tasks.Task("backup"), b.opt.Tasks.Task("bucket cleanup")
	for ctx.Err() == nil {
		err := b.writeReport(ctx, report{}, true)
		if err == nil {
			(&leader{publisher: newPublisher(b), rounds: rounds, sweeps: sweeps}).run(ctx)
		}
		sweeps.Skip()
		if err == nil || errors.Is(err, errLeased) {
			rounds.Skip()
		} else {
			rounds.Report(ctx, err)
		}
		_ = b.Refresh(ctx) // The status shows the error.
		_ = sleep.For(ctx, renewInterval)
	}
}

// Watch only keeps the status up to date, until ctx ends.
func (b *Backup) Watch(ctx context.Context) {
	for sleep.For(ctx, renewInterval) == nil {
		_ = b.Refresh(ctx) // The status shows the error.
	}
}

// errLeased means that another process holds the lease.
var errLeased = errors.New("another process is backing up the registry")

// writeReport stores a report, and thereby renews the lease or, with acquire, takes a free lease.
func (b *Backup) writeReport(ctx context.Context, next report, acquire bool) error {
	_, err := reportRecord.Update(ctx, b.store, func(r *report) error {
		now := b.opt.Now()
		if r.Holder != b.holder && (!acquire || r.isLeased(now) && !b.opt.Exclusive) {
			return errLeased
		}
		*r = next
		r.URL = b.bucket.String()
		r.Holder = b.holder
		r.Renewed = now
		return nil
	})
	return err
}

// leader runs the goroutines of the process that holds the lease.
type leader struct {
	*publisher
	rounds, sweeps *task.Task
	evictor        *evict.Evictor

	mu                 sync.Mutex
	report             report
	sweepErr, evictErr error
	changed, needSweep chan struct{}
}

// run returns when ctx has ended or the lease is lost.
func (l *leader) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	l.changed, l.needSweep = make(chan struct{}, 1), make(chan struct{})
	l.evictor = l.newEvictor()
	var wg sync.WaitGroup
	if !l.opt.KeepInPlace {
		wg.Go(func() { l.evictLoop(ctx) })
	}
	wg.Go(func() { l.publishLoop(ctx) })
	wg.Go(func() { l.sweepLoop(ctx) })
	for range smallUploads {
		wg.Go(func() { l.uploads.work(ctx, smallQueue) })
	}
	for range largeUploads {
		wg.Go(func() { l.uploads.work(ctx, largeQueue) })
	}
	l.renewLoop(ctx)
	cancel()
	wg.Wait()
	// Release the lease, so that another member need not wait. A failure only makes it wait.
	release, stop := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer stop()
	_, _ = reportRecord.Update(release, l.store, func(r *report) error {
		if r.Holder != l.holder {
			return errLeased
		}
		r.Holder = ""
		return nil
	})
}

func (l *leader) renewLoop(ctx context.Context) {
	for {
		l.mu.Lock()
		r := l.report
		if l.evictErr != nil {
			r.EvictionError = l.evictErr.Error()
		}
		l.mu.Unlock()
		l.uploads.describe(&r)
		err := l.writeReport(ctx, r, false)
		_ = l.Refresh(ctx)
		if errors.Is(err, errLeased) {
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

// publishLoop runs a round after each interval, after a call of Sync, and when uploads have
// finished.
func (l *leader) publishLoop(ctx context.Context) {
	var captured time.Time
	var failed error
	for sleepTime := time.Duration(0); sleep.For(ctx, sleepTime) == nil; sleepTime = pollInterval {
		request, err := state.LastRequest(ctx, l.store)
		if err != nil {
			request = l.request // The next round reports the failure of the storage.
		}
		capture := time.Since(captured) >= interval || request != l.report.Request ||
			failed == nil && request != l.request && !l.isServing()
		if failed == nil && time.Since(captured) >= evictInterval && l.evictor.WantsRound() {
			capture = true
		}
		if failed != nil && l.opt.Local > 0 && time.Since(captured) >= evictRetry {
			capture = true
		}
		uploaded := false
		select {
		case <-l.uploads.finished:
			uploaded = len(l.waiting) > 0 && failed == nil
		default:
		}
		if !capture && !uploaded {
			continue
		}
		if capture {
			captured = time.Now()
		}
		failed = l.publisher.run(ctx, request, capture)
		l.finishRound(ctx, request, failed)
	}
}

// finishRound reports the outcome of a round.
func (l *leader) finishRound(ctx context.Context, request uint64, err error) {
	if ctx.Err() != nil {
		return
	}
	r := l.describe(request, err)
	l.mu.Lock()
	cleanupErr := cmp.Or(l.cleanupErr, l.sweepErr)
	if cleanupErr != nil {
		r.CleanupError = cleanupErr.Error()
	}
	l.report = r
	l.mu.Unlock()
	signal(l.changed)
	l.uploads.describe(&r)
	if errors.Is(err, errDrill) {
		l.rounds.Skip()
	} else if r.Error != "" {
		l.rounds.Report(ctx, errors.New(r.Error))
	} else {
		l.rounds.Report(ctx, nil)
		l.sweeps.Report(ctx, cleanupErr)
	}
	if err == nil && l.sweepDue {
		signal(l.needSweep)
	}
}

func (l *leader) sweepLoop(ctx context.Context) {
	for {
		select {
		case <-l.needSweep:
		case <-ctx.Done():
			return
		}
		err := l.sweep(ctx)
		l.mu.Lock()
		l.sweepErr = err
		l.mu.Unlock()
		// The next hourly snapshot also shows the publisher that the sweep is no longer due.
		_ = sleep.For(ctx, sweepRetry+5*interval)
	}
}

func (l *leader) evictLoop(ctx context.Context) {
	passes := l.opt.Tasks.Task("eviction")
	defer passes.Skip()
	for pause := time.Duration(0); sleep.For(ctx, pause) == nil; {
		err := l.evictor.Pass(ctx)
		l.mu.Lock()
		l.evictErr = err
		l.mu.Unlock()
		if err != nil {
			pause = min(max(2*pause, evictInterval), evictRetry)
		} else {
			pause = evictInterval
		}
		if err != nil || l.opt.Local > 0 {
			passes.Report(ctx, err)
		} else {
			passes.Skip()
		}
	}
}
