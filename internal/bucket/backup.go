package bucket

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/contents"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

// Options configure a Backup.
type Options struct {
	// History is how far back in time a restore can go. If it is 0, no snapshot expires, and unused
	// objects are not deleted.
	History time.Duration
	// HistoryIsDefault means that the configuration does not set History. A registry that was
	// restored without a configuration file then lets no snapshot expire, because the lost
	// configuration may have kept them for longer.
	HistoryIsDefault bool
	// Local is the disk budget, in bytes, for the blobs that are large enough to be evicted (larger
	// than evict.MaxResident). Blobs beyond the budget are evicted: they are kept only in the
	// bucket. If Local is 0, nothing is evicted, and blobs that were evicted earlier are copied
	// back to the disk. Whatever the value, the caller must use evict.Attach so that the store can
	// read evicted blobs.
	Local int64
	// KeepInPlace leaves every blob where it is: no blob is evicted, and no evicted blob is copied
	// back to the disk.
	KeepInPlace bool
	// Shortage returns how many bytes eviction must free because the disk is nearly full. These
	// bytes are freed even if the blobs on the disk are within the limit Local. Default: 0.
	Shortage func(context.Context) int64
	// Free returns how many more bytes the disk can hold. If it is nil, the space counts as
	// unlimited.
	Free func() int64
	// Tokens calls f with the stored form of each access token. If Tokens is nil, the backup omits
	// the tokens.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// Marker returns the store's marker, for each new snapshot. If it is nil, snapshots have none.
	Marker func(context.Context) (layout.Marker, error)
	// InheritMarker gets the backup's marker before each claim of the bucket, and must store it.
	// Its error prevents the claim. It may be nil.
	InheritMarker func(context.Context, layout.Marker) error
	// Settings returns the settings for new snapshots, and a different pointer after each change.
	// If the result is nil, snapshots carry the earlier settings forward. If the function is nil,
	// they have none.
	Settings func() *layout.Settings
	// Setup is the value of the key setup. A restored store claims the bucket only if it passes
	// CheckSetup.
	Setup string
	// Exclusive means that no other process uses the registry's storage. This process can then take
	// the backup's lease at once, without waiting for the lease of a crashed process to expire.
	Exclusive bool
	// Writes reports each write to the storage, by any process. If it is nil, the leader polls.
	Writes *loop.Signal
	// SetVolatile makes a value readable in the storage's only group until this process ends,
	// without writing to the disk. If it is nil, every renewal and every checkpoint is stored.
	SetVolatile func(key string, value []byte)
	// Member means that this process is a member of a cluster. When several members stop together,
	// each keeps running until all have made their final backup, because a backup needs a quorum.
	Member bool
	// HasPeers reports whether a Member's cluster has other machines. It may be nil.
	HasPeers func() bool
	// Server means that this process serves the registry. It then checks at its start whether the
	// registry is Behind, answers roll calls, and marks its orderly stop.
	Server bool
	// Command means that a command runs the backup in place of a server. It makes the same check at
	// its start.
	Command bool
	// Tasks receives the outcome of each round and sweep, and Logger receives other messages. Both
	// may be nil.
	Tasks  *task.Runner
	Logger *slog.Logger
	// Now returns the time. Default: time.Now.
	Now func() time.Time
	// WithholdImages, if not nil, gets the blocks and purges that the registry must enforce while
	// it is Behind, after each Refresh.
	WithholdImages func([]denylist.Entry)
}

// pollInterval is how often Sync and Finish check whether the backup that they requested is done.
const pollInterval = 100 * time.Millisecond

// Backup copies a registry to a bucket. It is safe for concurrent use.
type Backup struct {
	store    *images.Store
	bucket   *layout.Bucket
	opt      Options
	lease    *lease.Lease
	stopping chan struct{} // closed by Finish
	status   atomic.Pointer[Status]
	leading  atomic.Pointer[uploader]     // the uploader while this process is the leader, or nil
	ownSweep atomic.Pointer[condemnation] // this process's last sweep, until the publisher applies it
	extended atomic.Pointer[extension]    // the last checkpoint that was not stored, or nil
	refused  atomic.Pointer[refusal]      // nil if the bucket has refused no blob

	created      time.Time   // zero if the process makes no check at its start
	startChecked atomic.Bool // CheckStart has succeeded
	wasBackedUp  atomic.Bool // Refresh has seen a complete snapshot
	peersStop    atomic.Bool // another member has stopped together with this one

	// These sizes are fields so that tests can lower them. partSize is the number of bytes in each
	// request of a multipart upload. maxResident is the size in bytes up to which a blob is never
	// evicted. catalogPart is the number of catalog entries that are stored together in one object.
	partSize    int64
	maxResident int64
	catalogPart int

	// overflow maps a branch to its []denylist.Entry, if these do not all fit into the state.
	overflow sync.Map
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
	b := &Backup{store: store, bucket: bucket, opt: opt, stopping: make(chan struct{}), partSize: defaultPartSize, maxResident: evict.MaxResident}
	b.lease = lease.New(lease.Options{Duration: leaseDuration, Exclusive: opt.Exclusive, Holder: bucket.NewID(), Now: opt.Now})
	if opt.Server || opt.Command {
		b.created = opt.Now()
	}
	b.status.Store(&Status{URL: bucket.String(), State: StateStopped, Standing: Current})
	return b
}

// Status returns the status as of the last Refresh, which Run calls every few seconds.
func (b *Backup) Status() Status { return *b.status.Load() }

// Refresh reloads the backup's status from the registry's records, and caches it for Status.
func (b *Backup) Refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewInterval)
	defer cancel()
	var hasBackup func() (bool, error)
	if b.wasBackedUp.Load() {
		hasBackup = backupIsKnown
	}
	s, err := readStatusWith(ctx, b.store, b.opt.Now(), hasBackup)
	if s.Snapshot != "" {
		b.wasBackedUp.Store(true)
	}
	if err != nil && s.Standing != Unfinished { // Keep the last figures, but report the failure.
		s = b.Status()
		s.Error, s.State = "cannot read the state of the backup: "+err.Error(), StateFailing
	}
	s.URL = b.bucket.String()
	if b.opt.WithholdImages != nil {
		b.opt.WithholdImages(b.withheldImages(&s))
	}
	b.status.Store(&s)
	return err
}

// Run backs up the registry whenever this process holds the lease, until ctx ends.
func (b *Backup) Run(ctx context.Context) {
	// A cluster keeps a list of the members that are shutting down (stop.go). Remove the entries of
	// completed shutdowns, such as this member's previous one. Ignore a failure, because leftover
	// entries can only delay the next shutdown.
	_ = b.forgetStopped(ctx)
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
		case <-b.stopping:
			// The process is stopping, and its final backup needs a leader, so try to acquire the
			// lease again soon.
			_ = sleep.For(ctx, stepInterval)
		}
	}
}

// Watch keeps the status up to date until ctx ends. Unlike Run, it does not back up anything.
func (b *Backup) Watch(ctx context.Context) {
	for range loop.Every(ctx, renewInterval) {
		_ = b.Refresh(ctx) // The status shows the error.
	}
}

// fingerprint returns a hash that changes with each push, each deletion, and each change of a
// token. The leader computes the hash about once a second, so that it can back up such a change
// without waiting for the next regular round.
func (b *Backup) fingerprint(ctx context.Context) (string, error) {
	return contents.Fingerprint(ctx, b.store, b.opt.Tokens)
}
