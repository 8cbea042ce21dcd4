package contents

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAgeOrderMatchesASort(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var order ageOrder
	var all []entry
	for range 100 {
		all = append(all, entry{item: &item{changed: r.Int64N(10), place: r.Uint32()}})
		some := slices.DeleteFunc(slices.Clone(all), func(entry) bool { return r.IntN(5) == 0 })
		sorted := order.update(slices.Values(some))
		slices.SortFunc(some, compareAges)
		require.True(t, slices.EqualFunc(some, sorted, func(a, b entry) bool { return a.item == b.item }))
	}
}
