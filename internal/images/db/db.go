package db

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// DefaultMaxManifest is the default limit for the size of a manifest, in bytes. Distribution has
// the same limit.
const DefaultMaxManifest = 4 << 20

// Options configure a DB. The zero value of each field selects its default.
type Options struct {
	// Grace is how long unreferenced data is kept, and how long deleted images can be restored.
	// Default: 24 hours. Only tests may use less than 3 hours, because the storage may execute a
	// write an hour after it was sent.
	Grace time.Duration
	// Origin is the upstream registry that this registry mirrors, or "" if clients push the images.
	Origin string
	// Renewal is how old a manifest's record must be before a repeated push rewrites the record to
	// reset its age. Default and maximum: a twentieth of Grace.
	Renewal time.Duration
	// ReadOnly disables the writes that a registry makes on its own, such as garbage collection in
	// the background and the recording of pull times.
	ReadOnly bool
	// MaxManifest is the maximum size of a manifest in bytes. Default: 4 MiB.
	MaxManifest int64
	// UploadExpiry is how long an idle upload can be resumed. Default: 7 days.
	UploadExpiry time.Duration
	// Validation configures which references of a manifest may be missing.
	Validation Validation
	// Rules are the operator's policies. SetRules replaces them.
	Rules *policy.Rules
	// Admit, if not nil, returns an error for a repository that a command must not add images to.
	Admit func(repository string) error
	// Timeout is the time limit for a write operation that keeps running even if its caller
	// disconnects (see DB.Detach). Default: 1 minute.
	Timeout time.Duration
	// Logger receives log messages. If it is nil, they are discarded.
	Logger *slog.Logger
	// Now returns the time. Default: time.Now.
	Now func() time.Time
}

// Validation configures which references of a pushed manifest may be missing. By default, only
// foreign layers may be.
type Validation struct {
	// Disabled turns validation off, so that every manifest that can be parsed is accepted.
	Disabled bool
	// AllowURLs and DenyURLs apply to foreign (non-distributable) layers. Such a layer may be
	// missing only if each of its URLs is allowed. An allowed URL uses http or https, and matches
	// none of DenyURLs. If AllowURLs is not empty, the URL must also match one of its patterns.
	AllowURLs, DenyURLs []*regexp.Regexp
	// Platforms selects which children of a pushed index must exist. With "all" or "", every child
	// must exist. With "none", no child has to. With "list", the children whose platform is in List
	// must exist, and so must those without a platform.
	Platforms string
	List      []Platform
}

// Platform is an operating system and an architecture, as in an index.
type Platform struct{ OS, Architecture string }

// DB reads and writes the records of a registry. It is safe for concurrent use. Any number of DBs,
// in any number of processes, may use the same groups.
type DB struct {
	opt     *Options
	records *store.Records
	// locks serializes the requests of this process that change the same record. Otherwise, their
	// compare-and-swap operations would force each other to retry.
	locks        ctxlock.Keyed[string]
	rules        atomic.Pointer[policy.Rules]
	settingRules sync.Mutex // serializes the writers of rules
	// quotaChanges counts how often the quotas have changed in this process.
	quotaChanges  atomic.Uint64
	quotasChanged chan struct{} // wakes PreloadLedgers
	ledgers       *Ledgers
	verifying     sync.Map // the running *verifyJob of each ledger, by its key
	reconciled    reconcileLimiter
	idlePins      idlePins
}

// defaultGrace is the default of Options.Grace.
const defaultGrace = 24 * timescale.Hour

// New returns a DB that uses the given record store. It does no I/O.
func New(records *store.Records, opt Options) (*DB, error) {
	opt.Grace = cmp.Or(opt.Grace, defaultGrace)
	if opt.Renewal <= 0 || opt.Renewal > opt.Grace/20 {
		opt.Renewal = opt.Grace / 20
	}
	if opt.MaxManifest == 0 {
		opt.MaxManifest = DefaultMaxManifest
	}
	if opt.UploadExpiry == 0 {
		opt.UploadExpiry = 7 * 24 * time.Hour
	}
	if opt.Timeout == 0 {
		opt.Timeout = time.Minute
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	switch opt.Validation.Platforms {
	case "", "all", "none", "list":
	default:
		return nil, fmt.Errorf("unknown mode %q for the validation of platforms; expected all, none or list", opt.Validation.Platforms)
	}
	s := &DB{opt: &opt, records: records, ledgers: NewLedgers(records, nil), quotasChanged: make(chan struct{}, 1)}
	s.rules.Store(opt.Rules)
	return s, nil
}

// Records returns the underlying store.
func (db *DB) Records() *store.Records { return db.records }

// Options returns the options with their defaults filled in.
func (db *DB) Options() *Options { return db.opt }

// Detach returns a context that is not canceled with ctx and has its own deadline, so that a client
// that disconnects does not interrupt a write halfway.
func (db *DB) Detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), db.opt.Timeout)
}

// DetachFreeing is like Detach, but is for operations whose purpose is to reclaim disk space.
// Writes with the returned context are allowed on a full disk.
func (db *DB) DetachFreeing(ctx context.Context) (context.Context, context.CancelFunc) {
	return db.Detach(kv.UseReserve(ctx))
}

// Concurrently runs independent steps and waits for all of them. An error does not cancel the
// others.
func Concurrently(steps ...func() error) error {
	var g errgroup.Group
	var first func() error // the first step runs on this goroutine, which avoids growing another stack
	for _, step := range steps {
		if step == nil {
			continue
		}
		if first == nil {
			first = step
		} else {
			g.Go(step)
		}
	}
	if first == nil {
		return nil
	}
	err := first()
	if others := g.Wait(); err == nil {
		err = others
	}
	return err
}

// maxAttempts limits how often an operation is tried if it keeps conflicting with other requests.
// Retries cannot livelock, because each conflict means that another request has made progress.
const maxAttempts = 30

// ErrConflict means that another request has changed a record concurrently. DB.Retry repeats an
// operation that fails with this error.
var ErrConflict = errors.New("changed by another request at the same time")

// Retry calls f until it returns something other than ErrConflict or kv.ErrStale, but at most
// maxAttempts times. Each call gets a new timestamp. If Retry gives up, its error message begins
// with the string what, which names the operation.
func (db *DB) Retry(ctx context.Context, what string, f func(ts format.Timestamp) error) error {
	return db.RetryFrom(ctx, db.records.Now(), what, f)
}

// RetryFrom is like Retry, but uses ts for the first call. A caller can thus take the timestamps of
// concurrent operations before it starts their goroutines, so that the timestamps do not depend on
// scheduling. Deterministic simulation tests need this.
func (db *DB) RetryFrom(ctx context.Context, ts format.Timestamp, what string, f func(ts format.Timestamp) error) error {
	for attempt := range maxAttempts {
		if attempt > 0 {
			ts = db.records.Now()
		}
		err := f(ts)
		if !errors.Is(err, ErrConflict) && !errors.Is(err, kv.ErrStale) {
			return err
		}
		pause := ts.Spread(time.Millisecond << min(attempt, 6))
		if err := sleep.For(ctx, pause); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return fmt.Errorf("%s: %w (%d attempts)", what, ErrConflict, maxAttempts)
}
