package integrity

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Auditor finds and repairs inconsistencies in what a registry stores.
type Auditor struct {
	*db.DB
	images    *images.Store
	collector *gc.Collector // finds garbage
	records   *store.Records
	opt       *db.Options
}

// New returns an Auditor for a Store. It does no I/O.
func New(s *images.Store) *Auditor {
	d := s.DB()
	return &Auditor{DB: d, images: s, collector: gc.New(s, gc.Options{}), records: d.Records(), opt: d.Options()}
}
