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
	// collector lists the pending reviews. Unreferenced data can be found only through them.
	collector *gc.Collector
	// sampleSize is the approximate number of unreferenced blobs that are read to estimate their
	// total size. If it is 0, all of them are read.
	sampleSize int
	// withUntagged makes a measurement of space include the untagged images.
	withUntagged bool
}

// New returns a Reporter for a Store. It does no I/O.
func New(s *images.Store) *Reporter {
	d := s.DB()
	return &Reporter{db: d, images: s, records: d.Records(), opt: d.Options(), collector: gc.New(s, gc.Options{})}
}

// Estimating returns a Reporter that estimates the total size of unreferenced blobs from a sample,
// if there are at least 40,000 of them. Measuring them all is slow, because each costs five reads.
// The sizes of repositories stay exact, since they come from the manifests and need no reads of
// blobs.
func (c *Reporter) Estimating() *Reporter {
	estimating := *c
	estimating.sampleSize = 20_000
	return &estimating
}

// WithUntagged returns a Reporter that also sets Space.Untagged and Space.UntaggedImages, for which
// it reads every tag.
func (c *Reporter) WithUntagged() *Reporter {
	with := *c
	with.withUntagged = true
	return &with
}

// throttled calls f with a Reporter that limits its effect on the requests of clients. That
// Reporter pauses between storage requests, so that it is busy for at most half of the time. It
// also has its own cache, so it does not evict the cached lists that requests need.
func (c *Reporter) throttled(f func(*Reporter) error) error {
	return c.images.WithScratch(func(scratch *images.Store) error {
		view := New(scratch)
		view.sampleSize = c.sampleSize
		view.withUntagged = c.withUntagged
		return f(view)
	})
}
