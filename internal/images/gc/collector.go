package gc

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/clockguard"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Options configure background garbage collection. The zero value of each field selects its
// default.
type Options struct {
	// Rate is the maximum number of reviews per second. Default: unlimited.
	Rate int
	// Window restricts garbage collection to certain times. It returns the time left in the current
	// collection window, or 0 outside of a window. An unfinished run continues in the next window.
	// If Window is nil, garbage may be collected at any time.
	Window func(now time.Time) time.Duration
	// Refused returns the time at which a write last failed for lack of space, or the zero time if
	// none has failed. After such a failure, the collector runs early and removes idle uploads. If
	// Refused is nil, the collector does not react to a full disk.
	Refused func() time.Time
	// Refusals reports each change of Refused. If it is nil, the collector polls.
	Refusals *loop.Signal
	// Expired is called for everything that a retention rule deletes in the background.
	Expired func(Expired)
	// AwaitPulls delays the retention rules by two seconds, so that other processes can first store
	// the times of their latest pulls. Set it unless this process is the only one that uses the
	// storage.
	AwaitPulls bool
	// TeamRules returns the teams' retention rules that apply now. It is called only if
	// policy.Rules.TeamRetention is set. If it is nil, those rules are omitted.
	TeamRules func(context.Context) ([]*TeamRules, error)
	// KeepsForSource, if not nil, can spare an untagged image of a followed repository.
	KeepsForSource func(ctx context.Context, owner *images.Owner, d digest.Digest) bool
}

// Collector removes unreferenced data from a registry.
type Collector struct {
	db         *db.DB
	images     *images.Store
	records    *store.Records
	opt        *db.Options
	background Options
	clock      *clockguard.Guard
	stats      statsKeeper
	isDry      bool // its changes are discarded
	isForecast bool // it is dry, and defers every deletion of retention; see Forecast
	// plannedBlobs is Preview.PlannedBlobs during a preview, and otherwise nil.
	plannedBlobs map[digest.Digest]int64
}

// New returns a Collector for a Store. It does no I/O.
func New(s *images.Store, opt Options) *Collector {
	if opt.Expired == nil {
		opt.Expired = func(Expired) {}
	}
	d := s.DB()
	return &Collector{db: d, images: s, records: d.Records(), opt: d.Options(), background: opt, clock: clockguard.New(s)}
}

// Clock returns the guard that pauses the background work. Start keeps it up to date.
func (c *Collector) Clock() *clockguard.Guard { return c.clock }

// dryRun calls f with a Collector whose changes are discarded.
func (c *Collector) dryRun(f func(*Collector) error) error {
	return c.images.WithScratch(func(scratch *images.Store) error {
		dry := New(scratch, Options{TeamRules: c.background.TeamRules, KeepsForSource: c.background.KeepsForSource})
		dry.isDry = true
		return f(dry)
	})
}
