package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// The guard decides whether a view of the store may be incomplete. A damaged list is a gap, which
// every read of that list meets. So is a pending loss, which a reader meets in CheckComplete. The
// reader gets an error at a gap, unless it has declared with Gaps that it reports the gap.

// AnyList stands for a pending loss among the names of damaged lists.
const AnyList = "*"

// ErrListDamaged means that a list may have lost entries. It satisfies kv.IsDamage.
var ErrListDamaged error = damageError("the list is damaged")

// damageError is a kv.ErrCorrupt with a more specific message.
type damageError string

func (e damageError) Error() string { return string(e) }
func (damageError) Unwrap() error   { return kv.ErrCorrupt }

func listDamaged(name string) error {
	if name == AnyList {
		return ErrLossPending
	}
	return pathError("list", name, fmt.Errorf("%w; run %q", ErrListDamaged, schema.Of(name).Remedy()))
}

// CheckComplete must precede any work that takes the absence of a list entry as proof, such as an
// export or an erasure. During a pending loss, it fails with ErrLossPending, or adds AnyList to the
// context's Gaps. It sends no request if the storage has never lost records.
func (s *Records) CheckComplete(ctx context.Context) error {
	loss, err := s.PendingLoss(ctx)
	if err != nil {
		return err
	}
	if loss.IsZero() {
		return nil
	}
	gapsOf(ctx).update(func(g *Gaps) { g.lostAt = loss })
	return CheckGaps(ctx, AnyList)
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

	mu          sync.Mutex
	lists       map[string]bool
	lostAt      time.Time
	lacksGrants bool
}

type gapsKey struct{}

// gapsOf returns the context's Gaps, or nil.
func gapsOf(ctx context.Context) *Gaps {
	g, _ := ctx.Value(gapsKey{}).(*Gaps)
	return g
}

// update calls f with the lock held, unless g is nil.
func (g *Gaps) update(f func(*Gaps)) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	f(g)
}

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

// LostAt returns when the loss behind AnyList was found, or zero.
func (g *Gaps) LostAt() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lostAt
}

// LacksGrants reports whether a list of grants was read as empty.
func (g *Gaps) LacksGrants() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lacksGrants
}

// addGap adds a damaged list to the context's Gaps, if they tolerate it.
func addGap(ctx context.Context, name string) (added bool) {
	g := gapsOf(ctx)
	isIndex := name == AnyList || schema.Of(name).IsIndex
	if g == nil || (g.OnlyIndexes && !isIndex) {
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
// that was computed from them. It can fail with ErrListDamaged or ErrLossPending.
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
	g := gapsOf(ctx)
	if isUnsafe {
		g.update(func(g *Gaps) { g.lacksGrants = true })
		return merged, nil
	}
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
	loss, err := s.PendingLoss(ctx)
	if err != nil {
		return true, err
	}
	if !loss.IsZero() {
		return true, nil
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
