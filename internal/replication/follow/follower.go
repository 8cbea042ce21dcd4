package follow

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

// Options describe a source and how to follow it. The fields that are functions may be nil.
type Options struct {
	Name   string // the source's name, which is part of the keys of the follower's records
	Client remote.ClientOptions
	// Repositories and Tags select what is followed, by the names at the source. By default,
	// everything is selected.
	Repositories, Tags policy.Patterns
	Into               string        // the path prefix that turns a source's repository name into the local name
	Interval           time.Duration // the time between the starts of two passes
	Rate               int64         // the maximum download rate in bytes per second; 0 means no limit
	Deletions          bool          // delete the tags and signatures that the source has deleted
	// Retention exempts routine changes from MaxChanged, and also deletes the tags of repositories
	// that the source has emptied. See also Keeper. It requires Deletions.
	Retention bool
	// MaxChanged is the percentage of tags that the follower may move or delete within a day before
	// an operator must confirm the changes.
	MaxChanged int
	// Exclusive means that no other process uses the storage. The follower can then take over a
	// lease that a crashed process left behind, without waiting for the lease to expire.
	Exclusive bool

	// Deltas requests rebuilt layers as deltas, if the source offers them. DeltaTurns, if not nil,
	// limits the concurrent deltas of all Followers that share it.
	Deltas     bool
	DeltaTurns *transfer.Turns

	// Room, if not nil, delays the copy of each image until the disk has enough free space for it.
	Room *transfer.Room
	// Free returns how many more bytes the storage would accept. An image that needs more is
	// reported instead of being downloaded, and is checked again in the next pass.
	Free func() int64
	// Admissions, if not nil, lets the Followers that share it count each other's running copies
	// against Free and the quotas.
	Admissions *transfer.Admissions
	// Mirrored reports whether a local repository name is reserved for the pull-through cache. Such
	// a repository cannot follow a source.
	Mirrored func(repository string) bool
	// Public reports whether a repository needs a login at the source, but can be pulled from this
	// registry without a login.
	Public func(repository string) bool
	// Tokens, if set, is called in each poll with the list of robot tokens that the source serves
	// at TokensPath.
	Tokens func(ctx context.Context, document []byte) error
	// Changed is called after the follower has set or deleted a tag of the manifest d. If it has
	// deleted the signature d, tag is "".
	Changed func(repository, tag string, d digest.Digest, isDeleted bool)
	Logger  *slog.Logger
}

// Follower follows one source.
type Follower struct {
	opt       Options
	store     *images.Store
	source    *source
	selection transfer.Selection
	copier    *transfer.Copier
	actor     string // the user name under which the follower appears in tag histories

	// repositories is keyed by local name. The map changes only at the start of a pass. Changes
	// require mu, because background downloads read the map.
	repositories map[string]*repository
	// failedOver is true after a complete failover: an operator has run "follow promote", and no
	// repository follows the source any more. Clients now push to this registry, so the follower
	// must not start to follow new repositories. The value changes only at the start of a pass.
	failedOver bool
	// pollStart is when the follower began its latest poll.
	pollStart time.Time
	// resuming is true from the time that a rate limit interrupts a poll until that poll ends.
	resuming  bool
	downloads atomic.Int64 // the number of running downloads
	// largeComparison ensures that only one repository with a very long tag list is compared at a
	// time, because a comparison holds every tag in memory.
	largeComparison *semaphore.Weighted

	mu     sync.Mutex
	status Status
	// pullsReported is the time until which the source knows of the pulls in all repositories.
	pullsReported time.Time
}

// New returns a Follower. It does no I/O.
func New(store *images.Store, opt Options) (*Follower, error) {
	opt.Logger = cmp.Or(opt.Logger, slog.New(slog.DiscardHandler)).With("source", opt.Name)
	if opt.Rate > 0 {
		opt.Client.Connections = 1 // Ranges would read ahead of the rate.
	}
	source, err := newSource(opt.Client)
	if err != nil {
		return nil, err
	}
	f := &Follower{opt: opt, store: store, source: source, actor: images.FollowActor(opt.Name), repositories: make(map[string]*repository)}
	f.copier = transfer.NewCopier(source.Client, store, transfer.Options{
		Actor: f.actorWith(false), Rate: opt.Rate, SlowAfter: slowAfter, Reuse: f.owns, Room: opt.Room,
		Free: opt.Free, Admissions: cmp.Or(opt.Admissions, transfer.NewAdmissions()), Deltas: f.deltaOptions(),
		Unreported: f.isInitialCopy,
	})
	f.selection = transfer.Selection{Repositories: opt.Repositories, Tags: opt.Tags}
	f.largeComparison = semaphore.NewWeighted(1)
	f.status = Status{Name: opt.Name, Started: f.now()}
	return f, nil
}

// actorWith returns the follower's actor, with or without an operator's consent.
func (f *Follower) actorWith(consent bool) permit.Actor {
	return permit.Actor{Way: permit.Follower, Name: f.actor, Consents: consent}
}

// owns reports whether a repository follows this source. Blobs are mounted only from such
// repositories, so that a source cannot expose a private layer by naming its digest.
func (f *Follower) owns(repository string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.repositories[repository]
	return r != nil && r.followed.Load()
}

// isInitialCopy reports whether the follower still copies what the source had at the beginning.
func (f *Follower) isInitialCopy() bool {
	s := f.Status()
	return s.FirstCopied.IsZero() && s.Synced.IsZero()
}

// Close closes the connections to the source.
func (f *Follower) Close() { f.source.Close() }

func (f *Follower) now() time.Time { return f.store.Now() }

func (f *Follower) task() *task.Task {
	return f.store.Tasks().TaskFor("follow", f.opt.Name)
}

// Status returns the last known status, without any I/O. It also works if another process has the
// lease and follows the source.
func (f *Follower) Status() Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status.at(f.now())
}

const (
	renewInterval = 10 * time.Second
	leaseDuration = 3 * renewInterval
)

// errLeaseHeld means that another process follows the source.
var errLeaseHeld = errors.New("another process has the lease")

// Run follows the source whenever this process has the lease, until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	l := lease.New(lease.Options{Duration: leaseDuration, Exclusive: f.opt.Exclusive, Now: f.now})
	passed := make(chan struct{}, 1)
	var stop func() // nil unless this process is following the source
	for ctx.Err() == nil {
		switch err := f.renew(ctx, l, l.Holder()); {
		case err == nil && stop == nil:
			f.opt.Logger.Info("this process follows the source", "url", f.opt.Client.URL)
			stop = f.startPasses(ctx, passed)
		case errors.Is(err, errLeaseHeld) && stop != nil:
			f.opt.Logger.Info("another process has taken over following the source")
			stop()
			stop = nil
		case errors.Is(err, errLeaseHeld):
			f.task().Skip()
		case err != nil:
			f.task().Report(ctx, fmt.Errorf("cannot renew the lease: %w", err))
		}
		select {
		case <-ctx.Done():
		case <-passed:
		case <-time.After(min(renewInterval, f.opt.Interval)):
		}
	}
	if stop != nil {
		stop()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = f.renew(ctx, l, "") // release the lease; if this fails, the lease expires
	}
}

// startPasses runs passes in the background until stop is called. After each pass, it sends on the
// channel passed, without blocking.
func (f *Follower) startPasses(ctx context.Context, passed chan<- struct{}) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	clear(f.repositories) // another process may have followed the source in the meantime
	f.resuming = false
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			next := time.Now().Add(f.opt.Interval)
			f.Pass(ctx)
			loop.Wake(passed)
			_ = sleep.For(ctx, time.Until(next))
		}
		for _, r := range f.repositories {
			r.setResult(time.Time{}, result{})
		}
	})
	return func() { cancel(); wg.Wait() }
}

// renew takes or renews the lease for the given holder. If the holder is "", it releases the lease.
// The lease's record also contains the status, so that other processes can read it.
func (f *Follower) renew(ctx context.Context, l *lease.Lease, holder string) error {
	// Allow this write to use the reserved disk space, so that the status can be stored even if it
	// has to report a full disk.
	ctx, cancel := context.WithTimeout(kv.UseReserve(ctx), renewInterval)
	defer cancel()
	stored, rec, err := readStatus(ctx, f.store, f.opt.Name)
	if err != nil {
		return err
	}
	f.mu.Lock()
	if rec != nil && stored.Holder != l.Holder() {
		f.status = stored.Status
		f.pullsReported = stored.PullsReported
	}
	status, pullsReported := f.status, f.pullsReported
	f.mu.Unlock()
	if !l.Available(lease.Term{Holder: stored.Holder, Renewed: stored.Renewed}) {
		return errLeaseHeld
	}
	settings := Settings{f.opt.Client.URL, f.opt.Repositories, f.opt.Tags, f.opt.Into, f.opt.Deletions, f.opt.Tokens != nil}.digest()
	if rec != nil && stored.Settings != settings { // the stored status is for other settings, so discard it
		status = Status{Name: f.opt.Name, Started: f.now()}
		f.mu.Lock()
		f.status = status
		f.mu.Unlock()
	}
	status.URL = f.opt.Client.URL
	status.Interval = f.opt.Interval.Seconds()
	status.Renewed = f.now()
	status.Bytes = f.copier.Bytes()
	deltas := f.copier.DeltaCounts()
	status.SavedBytes = deltas.SavedBytes
	status.WholeLayers = deltas.Whole
	if holder == "" {
		status.Renewed = time.Time{}
	}
	value, err := json.Marshal(storedStatus{status, holder, settings, pullsReported})
	if err != nil {
		return err
	}
	records := f.store.Records()
	if err := records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: records.Now(), Name: db.FollowStatusKey(f.opt.Name), Inline: value}, rec); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.URL = status.URL
	f.status.Interval = status.Interval
	f.status.Renewed = status.Renewed
	f.status.Bytes = status.Bytes
	f.status.SavedBytes = status.SavedBytes
	f.status.WholeLayers = status.WholeLayers
	return nil
}
