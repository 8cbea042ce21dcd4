package bucket

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/catalog"
	"github.com/elliptics-registry/elliptics-registry/internal/images/lease"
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
	// Member says that the storage is a cluster, which stops working when its members stop.
	Member bool
	// Tasks receives the outcome of each round and sweep, and Logger receives other messages. Both
	// may be nil.
	Tasks  *task.Runner
	Logger *slog.Logger
	// Now returns the time. Default: time.Now.
	Now func() time.Time
}

// pollInterval is how often a sync or a stop looks for its result.
const pollInterval = 100 * time.Millisecond

// Backup copies a registry to a bucket. It is safe for concurrent use.
type Backup struct {
	store    *images.Store
	bucket   *layout.Bucket
	opt      Options
	lease    *lease.Lease
	stopping chan struct{} // closed by Finish
	status   atomic.Pointer[Status]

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
	b := &Backup{store: store, bucket: bucket, opt: opt, stopping: make(chan struct{}), partSize: defaultPartSize, maxResident: evict.MaxResident}
	b.lease = lease.New(lease.Options{Duration: leaseDuration, Exclusive: opt.Exclusive, Holder: bucket.NewID(), Now: opt.Now})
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
	_ = b.forgetStopped(ctx) // A failure can only delay the next stop.
	for ctx.Err() == nil {
		held, err := b.acquireLease(ctx)
		if held {
			newLeader(b).run(ctx)
		}
		b.cleanupTask().Skip()
		if err == nil {
			b.roundTask().Skip()
		} else {
			b.roundTask().Report(ctx, err)
		}
		_ = b.Refresh(ctx) // The status shows the error.
		select {
		case <-ctx.Done():
		case <-time.After(renewInterval):
		case <-b.stopping: // The last round needs a leader soon.
			_ = sleep.For(ctx, stepInterval)
		}
	}
}

// Watch only keeps the status up to date, until ctx ends.
func (b *Backup) Watch(ctx context.Context) {
	for sleep.For(ctx, renewInterval) == nil {
		_ = b.Refresh(ctx) // The status shows the error.
	}
}

// fingerprint changes with each change that starts a round early.
func (b *Backup) fingerprint(ctx context.Context) (string, error) {
	return catalog.Fingerprint(ctx, b.store, b.opt.Tokens)
}
