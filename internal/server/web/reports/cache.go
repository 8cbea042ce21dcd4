package reports

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Usage is the part of usage.Reporter that the pages use.
type Usage interface {
	Deleted(ctx context.Context, limit int) ([]usage.DeletedImage, error)
	DeletedIn(ctx context.Context, isSelected func(repository string) bool) ([]usage.DeletedImage, error)
	Shares(ctx context.Context) (*usage.Shares, error)
	Quotas(ctx context.Context, within string) ([]usage.QuotaUsage, error)
	QuotasOf(ctx context.Context, repository string) ([]usage.QuotaUsage, error)
}

// Collector is the part of gc.Collector that the pages use.
type Collector interface {
	// LastReviewDue returns the time at which the last of the pending garbage collection reviews is
	// due.
	LastReviewDue(ctx context.Context) (time.Time, error)
	// FreeBy returns the time by which garbage collection will have freed the space of all deleted
	// objects, given the result of LastReviewDue.
	FreeBy(due time.Time) time.Time
	// ApplyRetention is called as a dry run, to preview the retention rules.
	ApplyRetention(ctx context.Context, dry bool, found func(gc.Expired)) error
	ForecastRetention(ctx context.Context, previewed []gc.Expired, found func(gc.Upcoming)) (dueBytes int64, _ error)
	Budgets(ctx context.Context) ([]gc.Budget, error)
}

// Options configure a Cache. All fields are required.
type Options struct {
	Images    Images
	Usage     Usage
	Collector Collector
	Forecast  func(context.Context) (pullrules.Forecast, error)
	Now       func() time.Time
}

// Cache holds the reports about the whole registry. It is safe for concurrent use.
type Cache struct {
	Catalog  *Catalog
	Deleted  *Snapshot[[]usage.DeletedImage]
	Space    *Snapshot[SpaceReport]
	Quotas   *Snapshot[[]usage.QuotaUsage]
	Freeable *Snapshot[FreeReport]
	Forecast *Snapshot[pullrules.Forecast] // the images that violate a pull rule

	opt Options
}

// New returns an empty Cache. The caller must call Close.
func New(opt Options) *Cache {
	c := &Cache{opt: opt, Catalog: newCatalog(opt.Images, opt.Now)}
	c.Deleted = newSnapshot(opt.Now, time.Minute, c.readDeleted)
	c.Space = newSnapshot(opt.Now, 10*time.Minute, c.readSpace)
	c.Quotas = newSnapshot(opt.Now, time.Minute, c.readQuotas)
	c.Freeable = newSnapshot(opt.Now, time.Minute, func(ctx context.Context) (FreeReport, error) { return c.ReadFreeReport(ctx, "") })
	c.Forecast = newSnapshot(opt.Now, time.Minute, opt.Forecast)
	return c
}

// Close stops the background refreshes.
func (c *Cache) Close() {
	c.Catalog.close()
	c.Deleted.close()
	c.Space.close()
	c.Quotas.close()
	c.Freeable.close()
	c.Forecast.close()
}

// DeletionsChanged invalidates every report that deleting, restoring, or freeing images affects,
// including one that is still being read.
func (c *Cache) DeletionsChanged(repository string) {
	c.Catalog.Changed(repository)
	c.Deleted.Changed()
	c.Space.Changed()
	c.Quotas.Changed()
	c.Freeable.Changed()
}

// RulesChanged invalidates every report that depends on the policy.
func (c *Cache) RulesChanged() {
	c.Space.Changed()
	c.Quotas.Changed()
	c.Freeable.Changed()
	c.Forecast.Changed()
}

// MaxDeleted limits the number of deleted images in the cache.
const MaxDeleted = 5000

func (c *Cache) readDeleted(ctx context.Context) ([]usage.DeletedImage, error) {
	return c.opt.Usage.Deleted(ctx, MaxDeleted)
}
