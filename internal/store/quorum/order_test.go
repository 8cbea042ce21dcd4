package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func TestGroupsShareSmallAndLargeContent(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for groups := 2; groups <= 5; groups++ {
		h := newHealth(groups, RoundRobin)
		small := make([]int, groups)
		for range 200 * groups {
			var id format.ContentID
			_, _ = random.Read(id[:])
			small[h.order(id, 0)[0]]++

			var large []int
			for n := range groups {
				large = append(large, h.order(id, n)[0])
			}
			require.ElementsMatch(t, h.order(id, 0), large, "consecutive chunks come from different groups")
			require.Equal(t, large[0], newHealth(groups, RoundRobin).order(id, 0)[0], "a chunk stays in one page cache")
		}
		require.InDeltaSlice(t, slices.Repeat([]int{200}, groups), small, 50)
	}
}

// Every group is selected eventually, including one that has failed, because it may have recovered.
func TestOrderBySpeed(t *testing.T) {
	h := newHealth(3, BySpeed)
	for group, bytes := range []int{1000, 1000, 0} {
		h.read(group, bytes, time.Millisecond)
	}
	first := func(n int) map[int]int {
		first := make(map[int]int)
		for range n {
			order := h.order(format.ContentID{}, 0)
			require.ElementsMatch(t, []int{0, 1, 2}, order)
			first[order[0]]++
		}
		return first
	}
	soon := first(50)
	require.Less(t, soon[2], 25, "%v", soon)
	first(2000) // without new measurements, all groups eventually get the same weight
	for group, n := range first(3000) {
		require.Greater(t, n, 500, "group %d", group)
	}
}

// A group that returned a record late, or that was slower than a hedged read, moves to the end of
// the read order for chunks. This is true for every ReadOrder.
func TestSlowGroupsComeLast(t *testing.T) {
	for _, order := range []ReadOrder{RoundRobin, AtRandom, BySpeed} {
		h := newHealth(3, order)
		h.late(1)
		for n := range 30 {
			require.Equal(t, 1, h.order(format.NewContentID(), n)[2])
		}
		h.slowChunkRead(0)
		for n := range 30 {
			require.Equal(t, 2, h.order(format.NewContentID(), n)[0])
		}
		for range distantAfter {
			h.trailed(2, time.Now())
		}
		h.slowChunkRead(2)
		for n := range 30 {
			require.Equal(t, 2, h.order(format.NewContentID(), n)[2], "a distant group comes after those that have paused")
		}
	}
}
