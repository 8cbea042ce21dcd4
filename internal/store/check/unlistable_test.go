package check_test

import (
	"fmt"
	"math/bits"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// hasGroup reports whether a set contains a group. Bit 0 stands for group 1.
func hasGroup(set int, group uint32) bool { return set>>(group-1)&1 == 1 }

// Each possible majority has acknowledged one record. Then group 1 is wiped, and some groups become
// unlistable. The backfill must copy every record that it can find, and may succeed only if it has
// found all of them.
func TestBackfillWithUnlistableGroups(t *testing.T) {
	for n := 2; n <= 5; n++ {
		for torn := 1; torn < 1<<n; torn++ {
			t.Run(fmt.Sprintf("%d groups, torn %05b", n, torn), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { backfillWithTornGroups(t, n, torn) })
			})
		}
	}
}

func backfillWithTornGroups(t *testing.T, n, torn int) {
	groups := kvtest.NewMem([]uint32{1, 2, 3, 4, 5}[:n]...)
	s := newStore(t, groups)
	require.NoError(t, backfill(t, s))
	var majorities []int
	name := func(majority int) string { return fmt.Sprint("tag:r:", majority) }
	for set := range 1 << n {
		if bits.OnesCount(uint(set)) != n/2+1 {
			continue
		}
		majorities = append(majorities, set)
		for _, g := range groups.Groups() {
			groups.SetDown(g, !hasGroup(set, g))
		}
		require.NoError(t, writeTag(t, s, name(set)))
		synctest.Wait()
	}
	for _, g := range groups.Groups() {
		groups.SetDown(g, false)
	}
	groups.ReplaceDisk(1)
	groups.SetFaults(func(g uint32, op, _ string) (before, after error) {
		if op == "scan" && hasGroup(torn, g) {
			return kv.ErrTorn, nil
		}
		return nil, nil
	}, nil)

	err := backfill(t, s)
	sources := (1<<n - 1) &^ torn &^ 1
	foundAll := true
	for _, set := range majorities {
		copied := len(groups.Keys(1, format.RecordKey(name(set)))) > 0
		require.True(t, copied || set&sources == 0, "the record of the majority %05b", set)
		foundAll = foundAll && set&sources != 0
	}
	require.Equal(t, foundAll, err == nil, "the backfill returned: %v", err)
	require.Equal(t, foundAll, areInSync(s))
	if foundAll {
		return
	}
	require.ErrorContains(t, err, "keep its data")
	if sources == 0 {
		require.NotContains(t, err.Error(), "--accept-loss")
		require.Error(t, newChecker(t, s).AcceptLoss(t.Context()))
		require.False(t, areInSync(s))
		return
	}
	require.ErrorContains(t, err, "scrub --accept-loss")
	require.NoError(t, newChecker(t, s).AcceptLoss(t.Context()))
	require.True(t, areInSync(s))
}

// A group that becomes unlistable after Count must fail the scan, because the caller has already
// decided to trust the listing.
func TestSliceSkipsOnlyWhatCountHasReported(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	c := check.NewChecker(newStore(t, groups), check.Options{SkipUnlistable: true})
	_, err := c.Count(t.Context(), nil)
	require.NoError(t, err)
	groups.SetFaults(func(g uint32, op, _ string) (before, after error) {
		if op == "scan" && g == 2 {
			return kv.ErrTorn, nil
		}
		return nil, nil
	}, nil)
	_, err = c.Slice(t.Context(), 0, 1)
	require.ErrorIs(t, err, kv.ErrTorn)

	_, err = c.Count(t.Context(), nil)
	require.NoError(t, err)
	require.Len(t, c.Unlistable(), 1)
	_, err = c.Slice(t.Context(), 0, 1)
	require.NoError(t, err)
}
