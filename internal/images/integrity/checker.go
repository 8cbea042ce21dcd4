package integrity

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Checker finds and repairs inconsistencies in what a registry stores.
type Checker struct {
	*db.DB
	images    *images.Store
	collector *gc.Collector // finds garbage
	records   *store.Records
	opt       *db.Options
}

// New returns a Checker for a Store. It does no I/O.
func New(s *images.Store) *Checker {
	d := s.DB()
	return &Checker{DB: d, images: s, collector: gc.New(s, gc.Options{}), records: d.Records(), opt: d.Options()}
}
