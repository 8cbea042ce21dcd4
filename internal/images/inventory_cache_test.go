//go:build full

package images

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInventoryCacheIsBounded(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	c := newInventoryCache(1000)
	for range 1000 {
		list := fmt.Sprint(rng.IntN(10))
		size := rng.Int64N(1100) >> rng.IntN(4)
		c.put(list, listValues{size: size})
		var total int64
		for _, v := range c.lists {
			total += v.size
		}
		require.Equal(t, total, c.size)
		require.LessOrEqual(t, total, c.capacity)
		_, isCached := c.lists[list]
		require.Equal(t, size <= c.capacity, isCached)
	}
}
