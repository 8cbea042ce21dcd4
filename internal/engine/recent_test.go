package engine

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

// The cache never returns a stale record, even with concurrent changes and colliding keys.
func TestRecentRecords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	var recent recentRecords
	keys := []Key{{}, {1}, {0: 2, 30: 2}, {0: 1, 62: 7}, {0: 1, 5: 9}}
	for i := range byte(recentWays) {
		keys = append(keys, Key{5: i + 1}) // These keys overfill one set.
	}
	index := make(map[Key]*record)
	change := func() {
		c := &recentRecord{key: keys[random.IntN(len(keys))]}
		switch random.IntN(4) {
		case 0: // the record is deleted
		case 1:
			c.record = &record{extents: make([]extent, maxRecentExtents+1)}
		default:
			c.record = &record{version: random.Uint64()}
		}
		var err error
		if random.IntN(5) == 0 {
			err = errors.New("the disk is full")
		}
		if err == nil || random.IntN(2) == 0 {
			index[c.key] = c.record
		}
		recent.changed(c, err)
	}
	reads := 0
	const rounds = 10_000
	for range rounds {
		if random.IntN(3) == 0 {
			change()
		}
		k := keys[random.IntN(len(keys))]
		before := index[k]
		got, err := recent.get(k, func() (*record, error) {
			reads++
			for range random.IntN(3) {
				change()
			}
			return before, nil
		})
		require.NoError(t, err)
		require.Same(t, before, got)
		got, err = recent.get(k, func() (*record, error) { return index[k], nil })
		require.NoError(t, err)
		require.Same(t, index[k], got)
	}
	require.Less(t, reads, rounds)
}
