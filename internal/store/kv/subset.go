package kv

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Subset is a view of some groups of a Store, for work that continues while the other groups are
// unreachable. Code that uses it believes that it has heard from every group, and could conclude
// that data is unreferenced, lost, or outdated. A Subset therefore only lets data be added: it
// refuses removals, and writes that could replace a newer value, with ErrSubset.
type Subset struct {
	Store
	groups []uint32
}

// ErrSubset is the error of a change that a Subset refuses. It wraps ErrDegraded.
var ErrSubset = fmt.Errorf("an unreachable group may have data that the others lack: %w", ErrDegraded)

// NewSubset returns a view of the given groups of base.
func NewSubset(base Store, groups []uint32) *Subset { return &Subset{base, groups} }

// Groups implements Store.
func (s *Subset) Groups() []uint32 { return s.groups }

// Properties implements Store.
func (*Subset) Properties() Properties { return Properties{Subset: true} }

// Write implements Store. It permits appends, writes that yield to a newer version, and chunks,
// which have only one version.
func (s *Subset) Write(ctx context.Context, group uint32, key string, w Write) error {
	if !w.Append && !w.IfNotNewer && w.Flags != format.FlagsChunk {
		return ErrSubset
	}
	return s.Store.Write(ctx, group, key, w)
}

// Remove implements Store. It always fails.
func (*Subset) Remove(context.Context, uint32, string) error { return ErrSubset }

// ForgetID implements Store. It always fails.
func (*Subset) ForgetID(context.Context, uint32, wire.ID, format.Timestamp) error { return ErrSubset }

// Batch implements Batcher. It forwards only batches of reads, so that Write checks every write.
func (s *Subset) Batch(ctx context.Context, group uint32, parts []Part) {
	batcher, ok := s.Store.(Batcher)
	if ok && !slices.ContainsFunc(parts, func(p Part) bool { return p.Write != nil }) {
		batcher.Batch(ctx, group, parts)
		return
	}
	SendEach(ctx, s, group, parts)
}
