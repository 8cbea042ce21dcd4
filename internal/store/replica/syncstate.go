package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A majority that acknowledged something meets every later majority in one group at least.
// That ends when this group gets a new, empty disk. So such a group takes writes, but its
// answers prove nothing, and it does not vote, until it has got everything from the others.
// Package check does that.

// Keeper is a Store that notices when a group has lost what it stored.
type Keeper interface {
	// Memory returns what is known about a group, or an error while its servers cannot be
	// asked. It is called for each read and, while the servers are the same, sends
	// nothing.
	Memory(ctx context.Context, group uint32) (Memory, error)
	// Recall is Memory that asks the servers, since another process may have filled the
	// group.
	Recall(ctx context.Context, group uint32) (Memory, error)
	// Remember notes in a group that it is whole, and Memory.Of. It fails with ErrStale if
	// the group has lost something since lost, which is Memory.Lost.
	Remember(ctx context.Context, group uint32, lost format.Timestamp, of int) error
}

// Memory says what the answers of a group are worth. It is zero for a group in which nothing
// was ever noted.
type Memory struct {
	Lost  format.Timestamp // when it was noticed that its disk was empty; 0: never
	Whole bool             // it has everything that it must have
	// Of is the number of groups there were when this one was noted to be whole; 0 while
	// that was not yet noted in all of them.
	Of int
}

// ErrBackfilling is the error of a group whose answers do not count because it is not in sync.
var ErrBackfilling = errors.New("has a new or wiped disk, and is not part of the quorum until it is backfilled")

// memory returns the Memory of a group by its index. That of an only group, which nobody could
// fill, is of no interest.
func (gs *Groups) memory(ctx context.Context, i int) (Memory, error) {
	if !gs.forgets() {
		return Memory{Whole: true}, nil
	}
	return gs.keeper.Memory(ctx, gs.IDs[i])
}

// recall is memory that asks the servers.
func (gs *Groups) recall(ctx context.Context, i int) (Memory, error) {
	if !gs.forgets() {
		return Memory{Whole: true}, nil
	}
	return gs.keeper.Recall(ctx, gs.IDs[i])
}

func (gs *Groups) forgets() bool { return gs.keeper != nil && len(gs.IDs) > 1 }

// remembering calls read, and returns what its answer is worth. The group may get a new disk
// before it answers.
func remembering[T any](ctx context.Context, gs *Groups, i int, read func(ctx context.Context, group uint32) (T, error)) (v T, m Memory, err error) {
	before, unknown := gs.memory(ctx, i)
	if v, err = read(ctx, gs.IDs[i]); err != nil {
		return v, m, err
	}
	m, err = gs.memory(ctx, i)
	if unknown == nil && before != m && m.Whole {
		if before.Lost == m.Lost && !before.Whole { // it was filled meanwhile
			return remembering(ctx, gs, i, read)
		}
		m.Whole = before.Lost == m.Lost
	}
	return v, m, err
}

// Remembered reports whether at least one of some groups must have whatever was acknowledged.
// Then half of the groups that there were are whole, rounded up. In a cluster that is so new,
// or so old, that nothing was noted, every group is trusted.
func (gs *Groups) Remembered(groups []Memory) bool {
	of, whole := int(gs.of.Load()), 0
	for _, m := range groups {
		if m.Of > of {
			of = m.Of
			gs.of.Store(int32(of))
		}
		if m.Whole {
			whole++
		}
	}
	return whole >= neededInSync(of, len(gs.IDs))
}

// neededInSync returns how many groups of a read quorum must be in sync so that one of them has
// taken part in every write. of is Memory.Of, and configured is the current number of groups.
func neededInSync(of, configured int) int {
	n := min(of, configured)
	return n - n/2
}

// countMore asks the groups that did not count whether they do now, and reports whether enough
// of them count.
func (gs *Groups) countMore(ctx context.Context) bool {
	var known []Memory
	for i := range gs.IDs {
		m, err := gs.memory(ctx, i)
		if err == nil && !m.Whole {
			m, err = gs.recall(ctx, i)
		}
		if err == nil {
			known = append(known, m)
		}
	}
	return gs.Remembered(known)
}

// remember is Remembered for the groups that have answered.
func remember[T any](gs *Groups, answers []Answer[T]) bool {
	memories := make([]Memory, len(answers))
	for i, a := range answers {
		memories[i] = a.memory
	}
	return gs.Remembered(memories)
}

// Memories returns the Memory of each group. begun is false while nothing was noted in all of
// them, which another process may have done by now: see Recall. All must be connected.
func (gs *Groups) Memories(ctx context.Context) (all map[uint32]Memory, begun bool, err error) {
	return gs.memories(ctx, gs.memory)
}

// Recall is Memories that asks the servers of all groups.
func (gs *Groups) Recall(ctx context.Context) (all map[uint32]Memory, begun bool, err error) {
	return gs.memories(ctx, gs.recall)
}

func (gs *Groups) memories(ctx context.Context, memory func(ctx context.Context, i int) (Memory, error)) (all map[uint32]Memory, begun bool, err error) {
	all = make(map[uint32]Memory)
	for i, g := range gs.IDs {
		if all[g], err = memory(ctx, i); err != nil {
			return nil, false, fmt.Errorf("group %d: %w", g, err)
		}
		begun = begun || all[g].Of > 0
	}
	return all, begun || !gs.forgets(), nil
}

// Remember notes that groups are whole, unless they have lost something since Memories.
func (gs *Groups) Remember(ctx context.Context, groups map[uint32]Memory, of int) error {
	for g, m := range groups {
		if m.Whole && m.Of == of {
			continue
		}
		if err := gs.keeper.Remember(ctx, g, m.Lost, of); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// settledMemory returns an error that wraps ErrUnsettled while a group is being filled.
func (gs *Groups) settledMemory(ctx context.Context) error {
	all, begun, err := gs.Memories(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", err, ErrUnsettled)
	}
	for _, g := range gs.IDs {
		if begun && !all[g].Whole {
			return fmt.Errorf("group %d %w: %w", g, ErrBackfilling, ErrUnsettled)
		}
	}
	return nil
}
