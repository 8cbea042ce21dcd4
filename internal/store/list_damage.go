package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// ErrListDamaged means that a list may have lost entries. It satisfies kv.IsDamage.
var ErrListDamaged error = damageError("the list is damaged")

// damageError is a kv.ErrCorrupt with a more specific message.
type damageError string

func (e damageError) Error() string { return string(e) }
func (damageError) Unwrap() error   { return kv.ErrCorrupt }

func listDamaged(name string) error {
	return pathError("list", name, fmt.Errorf("%w; run %q", ErrListDamaged, schema.Of(name).Remedy()))
}

// Gaps lets an entire operation, such as an export, continue with the readable entries of damaged
// lists. The operation must then report that its result is incomplete. The zero value is ready for
// concurrent use.
type Gaps struct {
	// OnlyIndexes limits the tolerance to the lists that index records, which grant nothing.
	OnlyIndexes bool
	// Earlier, if not nil, returns an earlier version of a damaged list, which readers then see
	// merged with the readable entries.
	Earlier func(ctx context.Context, list string) ([]format.ListEntry, error)

	mu    sync.Mutex
	lists map[string]bool
}

type gapsKey struct{}

// Tolerate returns a context in which reading a damaged list adds it to g instead of failing. A
// list of grants reads as empty if a revocation may be lost.
func (g *Gaps) Tolerate(ctx context.Context) context.Context {
	return context.WithValue(ctx, gapsKey{}, g)
}

// IgnoreGaps is like Gaps.Tolerate, for an operation that a lost entry cannot mislead.
func IgnoreGaps(ctx context.Context) context.Context { return new(Gaps).Tolerate(ctx) }

// Lists returns the sorted names of the damaged lists that were read.
func (g *Gaps) Lists() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.lists))
}

// addGap adds a damaged list to the context's Gaps, if they tolerate it.
func addGap(ctx context.Context, name string) (added bool) {
	g, _ := ctx.Value(gapsKey{}).(*Gaps)
	if g == nil || (g.OnlyIndexes && !schema.Of(name).IsIndex) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lists == nil {
		g.lists = make(map[string]bool)
	}
	g.lists[name] = true
	return true
}

// CheckGaps has the effect of reading the given damaged lists, for a caller that uses a result
// that was computed from them. It can fail with ErrListDamaged.
func CheckGaps(ctx context.Context, lists ...string) error {
	for _, name := range lists {
		added := addGap(ctx, name)
		if !added && !schema.Of(name).Tolerated {
			return listDamaged(name)
		}
	}
	return nil
}

// tolerate returns what a reader may see of a damaged list.
func (s *Records) tolerate(ctx context.Context, list *List) (*List, error) {
	if err := CheckGaps(ctx, list.name); err != nil {
		return nil, err
	}
	isUnsafe, err := s.MayLackRevocations(ctx, list.name)
	if err != nil {
		return nil, err
	}
	merged := NewList(list.name)
	merged.damaged = true
	if isUnsafe {
		return merged, nil
	}
	g, _ := ctx.Value(gapsKey{}).(*Gaps)
	if g == nil || g.Earlier == nil {
		return list, nil
	}
	earlier, err := g.Earlier(ctx, list.name)
	if err != nil {
		return nil, err
	}
	merged.fence = list.fence
	for _, e := range slices.AppendSeq(slices.Clip(earlier), list.WithTombstones()) {
		merged.apply(e)
	}
	return merged, nil
}

// MayLackRevocations reports whether a damaged list holds grants, and the second copy of its
// removals may be incomplete too.
func (s *Records) MayLackRevocations(ctx context.Context, damaged string) (bool, error) {
	revocations := schema.Of(damaged).RevokedBy
	if revocations == "" {
		return false, nil
	}
	if loss, err := s.PendingLoss(ctx); err != nil || !loss.IsZero() {
		return true, err
	}
	return s.IsListDamaged(ctx, revocations)
}

// IsListDamaged reports whether the stored list is damaged, even if its cached copy is intact.
func (s *Records) IsListDamaged(ctx context.Context, name string) (bool, error) {
	j := s.lists.uncached(name)
	if err := j.fetch(ctx, s.groups.Need); err != nil {
		return false, pathError("list", name, err)
	}
	return j.damaged, nil
}
