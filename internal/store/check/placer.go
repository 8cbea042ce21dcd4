package check

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Ours reports whether a misplaced record (kv.Stray) belongs to this store, rather than to another
// namespace or program on the same servers.
func (c *Checker) Ours(ctx context.Context, s kv.Stray) (bool, error) {
	p, ok := c.groups.Store.(kv.Placer)
	if !ok {
		return false, nil
	}
	return store.Ours(ctx, p, s)
}

// Placer returns the store's kv.Placer, or nil if its groups cannot have several nodes.
func (c *Checker) Placer() kv.Placer {
	p, _ := c.groups.Store.(kv.Placer)
	return p
}

// VerifyBalanced calls store.Records.VerifyBalanced.
func (c *Checker) VerifyBalanced(ctx context.Context) error { return c.store.VerifyBalanced(ctx) }

// ReportOnly disables repairs. It must not be called concurrently with a check.
func (c *Checker) ReportOnly() { c.opt.Repair = false }

// Repairs reports whether the checker repairs what it finds.
func (c *Checker) Repairs() bool { return c.opt.Repair }

// Slices divides the key space into equal parts, and returns the ID range of one part.
func Slices(index, parts int) kv.Range {
	first, last := sliceRange(index, parts)
	return kv.Range{First: first, Last: last}
}
