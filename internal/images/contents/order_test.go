package contents

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func randomItem(r *rand.Rand, second int) *item {
	it := &item{changed: int64(second) * int64(time.Second), place: r.Uint32(), weight: 1}
	binary.BigEndian.PutUint64(it.sum[:], r.Uint64())
	return it
}

func fingerprints(parts []*Part) (all []string) {
	for _, p := range parts {
		all = append(all, p.Fingerprint)
	}
	return all
}

func TestAgeOrderMatchesASort(t *testing.T) {
	for partSize := 1; partSize < 12; partSize++ {
		r := rand.New(rand.NewPCG(1, uint64(partSize)))
		var order ageOrder
		var all []*item
		for range 150 {
			all = append(all, randomItem(r, r.IntN(10)))
			all[len(all)-1].place %= 20
			for range r.IntN(8) {
				order.include(all[r.IntN(len(all))], r.IntN(3) > 0)
			}
			order.update(partSize)

			included := slices.DeleteFunc(slices.Clone(all), func(it *item) bool { return !it.has(isIncluded) })
			slices.SortFunc(included, compareAges)
			var fresh ageOrder
			require.Empty(t, fresh.cut(included, partSize, true))
			require.Equal(t, fingerprints(fresh.parts), fingerprints(order.parts))
			require.Len(t, included, order.manifests)
		}
	}
}

func TestAChangeRebuildsFewParts(t *testing.T) {
	const partSize = 200
	r := rand.New(rand.NewPCG(1, 1))
	var order ageOrder
	var all []*item
	add := func(n int) {
		for range n {
			it := randomItem(r, len(all)/3)
			all = append(all, it)
			order.include(it, true)
		}
	}
	rebuilt := func() (n int) {
		before := order.parts
		order.update(partSize)
		for _, p := range order.parts {
			require.LessOrEqual(t, len(p.items), 4*partSize)
			if !slices.Contains(before, p) {
				n++
			}
		}
		return n
	}

	add(6000)
	require.InDelta(t, 6000/partSize, rebuilt(), 6)
	for range 20 {
		add(40)
		require.LessOrEqual(t, rebuilt(), 2)
	}
	const deletions = 100
	total := 0
	for i := range deletions {
		order.include(all[61*i], false)
		total += rebuilt()
	}
	require.Less(t, total, deletions*11/10)
}

func BenchmarkAgeOrder(b *testing.B) {
	for _, n := range []int{10_000, 1_000_000} {
		b.Run(fmt.Sprint(n, " images"), func(b *testing.B) {
			r := rand.New(rand.NewPCG(1, 1))
			var order ageOrder
			for i := range 2 * n {
				order.include(randomItem(r, i), true)
			}
			order.update(200)
			for b.Loop() {
				order.include(randomItem(r, r.IntN(2*n)), true)
				order.update(200)
			}
		})
	}
}
