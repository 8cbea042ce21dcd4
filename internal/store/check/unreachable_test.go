package check_test

import (
	"fmt"
	"math/bits"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Each possible majority has acknowledged one record. Then group 1 is wiped, and other groups go
// down. The backfill must copy what it can reach, but must not finish until those groups return.
func TestBackfillWithUnreachableGroups(t *testing.T) {
	for n := 3; n <= 5; n++ {
		for down := 2; down < 1<<n; down += 2 {
			t.Run(fmt.Sprintf("%d groups, down %05b", n, down), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { backfillWithGroupsDown(t, n, down) })
			})
		}
	}
}

func backfillWithGroupsDown(t *testing.T, n, down int) {
	groups := startNewGroups([]uint32{1, 2, 3, 4, 5}[:n]...)
	s := newStore(t, groups)
	require.NoError(t, backfill(t, s))
	writeSamples(t, s)
	var majorities []int
	name := func(majority int) string { return fmt.Sprint("tag:r:", majority) }
	for set := range 1 << n {
		if bits.OnesCount(uint(set)) == n/2+1 {
			majorities = append(majorities, set)
			groups.setDown(1<<n - 1 - set)
			require.NoError(t, writeTag(t, s, name(set)))
			synctest.Wait()
		}
	}
	groups.ReplaceDisk(1)
	groups.setDown(down)

	c := newChecker(t, s)
	_, err := c.Backfill(t.Context())
	require.ErrorIs(t, err, kvtest.ErrDown)
	sources := (1<<n - 1) &^ down &^ 1
	foundAll := true
	for _, set := range majorities {
		_, copied := groups.Snapshot(1, "")[format.RecordKey(name(set))]
		require.Equal(t, set&sources != 0, copied, "the record of the majority %05b", set)
		foundAll = foundAll && copied
	}
	require.Equal(t, sources != 0, len(groups.Keys(1, "chunk:")) > 0)
	reachable, _ := s.Groups().Reachable(t.Context())
	require.False(t, reachable[1].InSync)
	require.Equal(t, foundAll, s.Groups().IsReadQuorum(reachable), "fsck and scrub rely on this")

	groups.SetFaults(func(g uint32, op, _ string) (before, after error) {
		if op == "scan" {
			t.Errorf("group %d is scanned again, although nothing has changed", g)
		}
		return nil, nil
	}, nil)
	_, err = c.Backfill(t.Context())
	require.ErrorIs(t, err, kvtest.ErrDown)
	groups.SetFaults(nil, nil)

	groups.setDown(0)
	backfilled, err := c.Backfill(t.Context())
	require.NoError(t, err)
	require.Equal(t, []uint32{1}, backfilled)
	require.Len(t, groups.Keys(1, format.RecordKey("tag:r:")), len(majorities))
	requireSamples(t, groups, s)
}

// Group 1 is damaged, and group 2 is outdated. A scrub of these two must wait for group 3,
// because a replica that looks intact would hide that it lacks an acknowledged write.
func TestSubsetReplacesNoDamagedValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := startNewGroups(1, 2, 3)
		s := newStore(t, groups)
		require.NoError(t, backfill(t, s))
		change := func(name string) {
			require.NoError(t, writeTag(t, s, "tag:r:v1"))
			require.NoError(t, s.Append(t.Context(), "users:x", format.Add(name, s.Now())))
			synctest.Wait()
		}
		change("old")
		groups.setDown(0b010)
		change("new")
		groups.setDown(0b100)
		groups.Damage(1, "")
		before := groups.Snapshot(1, "")

		reachable, _ := s.Groups().Reachable(t.Context())
		subset, err := s.Subset(reachable)
		require.NoError(t, err)
		defer subset.Close()
		require.ErrorIs(t, subset.CheckHealthy(t.Context()), kv.ErrDegraded)
		require.ErrorIs(t, subset.Groups().RemoveEverywhere(t.Context(), "users:x"), kv.ErrSubset)
		c := newChecker(t, subset)
		list, err := c.Slice(t.Context(), 0, 1)
		require.NoError(t, err)
		require.Len(t, list, 2)
		for _, copies := range list {
			findings, err := c.Sync(t.Context(), copies)
			require.NoError(t, err)
			require.NotEmpty(t, findings)
			require.Contains(t, findings[0].Error, kv.ErrSubset.Error())
		}
		require.Equal(t, before, groups.Snapshot(1, ""))
	})
}
