package check

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Ours reports whether a misplaced record is one of this store.
func (c *Checker) Ours(ctx context.Context, s replica.Stray) (bool, error) {
	p, ok := c.scanner.(replica.Placer)
	if !ok {
		return false, nil
	}
	return store.Ours(ctx, p, s)
}

// Placer returns the Placer of the groups; nil if these servers have one node
// for each group.
func (c *Checker) Placer() replica.Placer {
	p, _ := c.scanner.(replica.Placer)
	return p
}

// Settle is Store.Settle.
func (c *Checker) Settle(ctx context.Context) error { return c.store.Settle(ctx) }

// ReportOnly makes a checker repair nothing from now on. It must not be called
// while one works.
func (c *Checker) ReportOnly() { c.opt.Repair = false }

// Repairs reports whether the checker repairs what it finds.
func (c *Checker) Repairs() bool { return c.opt.Repair }

// Slices returns the ids of one of a number of equal parts of the key space.
func Slices(slice, of int) replica.Range {
	first, last := sliceRange(slice, of)
	return replica.Range{First: first, Last: last}
}
