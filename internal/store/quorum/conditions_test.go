package quorum_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

func newGroups(t *testing.T, store kv.Store) *quorum.Groups {
	gs, err := quorum.New(store, quorum.Options{})
	require.NoError(t, err)
	t.Cleanup(gs.Tasks.Close)
	return gs
}

func version(gs *quorum.Groups, text string) *format.Record {
	return &format.Record{Name: "tag:r:v1", State: format.StateLive, Timestamp: gs.Clock.Next(), Inline: []byte(text)}
}

// readEachMajority reads a record several times, each time with a different group unreachable.
func readEachMajority(t *testing.T, mem *kvtest.Mem, gs *quorum.Groups, name string) (found []string) {
	for downGroup := range uint32(3) {
		mem.SetDown(downGroup+1, true)
		rec, err := gs.ReadRecord(t.Context(), name)
		require.NoError(t, err)
		found = append(found, string(rec.Inline))
		mem.SetDown(downGroup+1, false)
	}
	return found
}

// Two groups have acknowledged a push. Then another push, which has an earlier timestamp, arrives
// and reaches the third group first. This delayed push succeeds without any effect, as if it had
// been overwritten immediately.
func TestLateWriteChangesNothing(t *testing.T) {
	mem := kvtest.NewMem(1, 2, 3)
	gs, other := newGroups(t, mem), newGroups(t, mem)
	early := version(other, "early")
	// Advance the clock, because otherwise both timestamps could be in the same microsecond.
	require.NoError(t, gs.Observe(early.Timestamp, early.Name))
	late := version(gs, "late")
	mem.SetDown(3, true)
	require.NoError(t, gs.WriteRecord(t.Context(), late))
	mem.SetDown(3, false)
	require.NoError(t, other.WriteRecord(t.Context(), early))
	require.Equal(t, []string{"late", "late", "late"}, readEachMajority(t, mem, gs, late.Name))
}

// If several registries try to replace the same version, exactly one registry succeeds, and every
// reader then sees the winner's version. This is true for any number of groups.
func TestReplaceHasOneWinner(t *testing.T) {
	for groups := 1; groups <= 3; groups++ {
		for round := range 20 {
			mem := kvtest.NewMem([]uint32{1, 2, 3}[:groups]...)
			first := newGroups(t, mem)
			var base *format.Record
			if round%2 == 0 {
				base = version(first, "base")
				require.NoError(t, first.WriteRecord(t.Context(), base))
			}
			var running sync.WaitGroup
			errs := make([]error, 5)
			for i := range errs {
				gs := newGroups(t, mem)
				running.Go(func() { errs[i] = gs.Replace(t.Context(), version(gs, fmt.Sprint(i)), base) })
			}
			running.Wait()
			winner := -1
			for i, err := range errs {
				if err == nil {
					require.Equal(t, -1, winner, "two winners")
					winner = i
				} else {
					require.ErrorIs(t, err, kv.ErrStale)
				}
			}
			require.NotEqual(t, -1, winner, "%v", errs)
			now, err := first.ReadRecord(t.Context(), "tag:r:v1")
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(winner), string(now.Inline))
		}
	}
}

// Conditional writes, including the creation of a record, succeed while any one group is
// unreachable.
func TestReplaceWithoutAMinority(t *testing.T) {
	mem := kvtest.NewMem(1, 2, 3)
	gs, other := newGroups(t, mem), newGroups(t, mem)
	base := version(gs, "base")
	require.NoError(t, gs.WriteRecord(t.Context(), base))
	for round := range 9 {
		downGroup := uint32(round%3) + 1
		mem.SetDown(downGroup, true)
		require.NoError(t, gs.Replace(t.Context(), version(gs, fmt.Sprint(round)), base))
		require.ErrorIs(t, other.Replace(t.Context(), version(other, "late"), base), kv.ErrStale)
		var err error
		base, err = other.ReadRecord(t.Context(), base.Name)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(round), string(base.Inline))
		mem.SetDown(downGroup, false)
	}
}

// A conditional write never overrides a concurrent unconditional write that the conditional writer
// has not seen.
func TestReplaceLosesToAnyWrite(t *testing.T) {
	mem := kvtest.NewMem(1, 2, 3)
	gs := newGroups(t, mem)
	base := version(gs, "base")
	require.NoError(t, gs.WriteRecord(t.Context(), base))
	require.NoError(t, gs.WriteRecord(t.Context(), version(gs, "push")))
	require.NoError(t, gs.Replace(t.Context(), version(gs, "condition"), base))
	require.Equal(t, []string{"push", "push", "push"}, readEachMajority(t, mem, gs, base.Name))
}

// A caller of Replace may win the Paxos vote, but crash before it writes the record. The next
// caller of Replace then writes the winner's version.
func TestReplaceCompletesTheWinner(t *testing.T) {
	mem := kvtest.NewMem(1, 2, 3)
	gs := newGroups(t, mem)
	base := version(gs, "base")
	require.NoError(t, gs.WriteRecord(t.Context(), base))
	dead := errors.New("killed")
	mem.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == "write" && key == format.RecordKey(base.Name) {
			return dead, nil
		}
		return nil, nil
	}, nil)
	require.ErrorIs(t, gs.Replace(t.Context(), version(gs, "winner"), base), dead)
	mem.SetFaults(nil, nil)
	other := newGroups(t, mem)
	require.ErrorIs(t, other.Replace(t.Context(), version(other, "loser"), base), kv.ErrStale)
	require.Equal(t, []string{"winner", "winner", "winner"}, readEachMajority(t, mem, gs, base.Name))
}

// The API responds with 503 to a *quorum.Error, but with 500 to the bare error of a node.
func TestFailedWritesAreQuorumErrors(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		mem := kvtest.NewMem(groups...)
		gs, ctx := newGroups(t, mem), t.Context()
		base := version(gs, "base")
		require.NoError(t, gs.WriteRecord(ctx, base))
		mem.SetFaults(func(_ uint32, op, _ string) (before, after error) {
			if op == "write" {
				return kv.ErrReadOnly, nil
			}
			return nil, nil
		}, nil)
		next := version(gs, "next")
		_, decideErr := gs.Decide(ctx, "vote", []byte("value"))
		for name, err := range map[string]error{
			"Decide":      decideErr,
			"WriteRecord": gs.WriteRecord(ctx, next),
			"Replace":     gs.Replace(ctx, next, base),
			"Remove":      gs.Remove(ctx, next, base),
			"Revive":      gs.Revive(ctx, next, base),
		} {
			require.ErrorAs(t, err, new(*quorum.Error), "%s in the groups %v", name, groups)
		}
	}
}

// If Remove and Revive race for a record that is scheduled for deletion, exactly one of the two
// calls takes effect.
func TestRemovalOrRevival(t *testing.T) {
	for round := range 200 {
		mem := kvtest.NewMem(1, 2, 3)
		gs := newGroups(t, mem)
		marked := version(gs, "content")
		marked.State = format.StateCondemned
		require.NoError(t, gs.WriteRecord(t.Context(), marked))
		gone, kept := *marked, *marked
		gone.State, gone.Timestamp = format.StateTombstone, marked.Timestamp+2
		kept.State, kept.Timestamp = format.StateLive, marked.Timestamp.Next()
		var removed, revived error
		var running sync.WaitGroup
		running.Go(func() { removed = newGroups(t, mem).Remove(t.Context(), &gone, marked) })
		running.Go(func() { revived = newGroups(t, mem).Revive(t.Context(), &kept, marked) })
		running.Wait()
		if removed == nil {
			require.ErrorIs(t, revived, kv.ErrStale)
		} else {
			require.ErrorIs(t, removed, kv.ErrStale)
			require.NoError(t, revived)
		}
		now, err := gs.ReadRecord(t.Context(), marked.Name)
		require.NoError(t, err)
		require.Equal(t, removed == nil, now.State == format.StateTombstone, "round %d", round)
	}
}
