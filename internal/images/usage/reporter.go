package usage

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Reporter reports how a registry's space is used. It never writes to the storage.
type Reporter struct {
	db      *db.DB
	images  *images.Store
	records *store.Records
	opt     *db.Options
	// collector lists the objects that await a check for garbage. This is the only way to find
	// unreferenced data.
	collector *gc.Collector
	// sampleSize is the approximate number of unreferenced blobs that an estimate reads; 0 means
	// all.
	sampleSize int
}

// New returns a Reporter for a Store. It does no I/O.
func New(s *images.Store) *Reporter {
	d := s.DB()
	return &Reporter{db: d, images: s, records: d.Records(), opt: d.Options(), collector: gc.New(s, gc.Options{})}
}

// Estimating returns a Reporter that estimates the size of unreferenced blobs from a sample if
// there are at least 40,000 of them, because each such blob costs five reads. The sizes of
// repositories stay exact. They are cheap to compute, because a manifest lists the sizes of all its
// blobs.
func (c *Reporter) Estimating() *Reporter {
	estimating := *c
	estimating.sampleSize = 20_000
	return &estimating
}

// throttled calls f with a Reporter that limits its effect on the requests of clients. That
// Reporter reads for at most half of the time, and does not evict the cached lists that requests
// need.
func (c *Reporter) throttled(f func(*Reporter) error) error {
	return c.images.WithScratch(func(scratch *images.Store) error {
		view := New(scratch)
		view.sampleSize = c.sampleSize
		return f(view)
	})
}
