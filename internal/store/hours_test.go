package store

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Hours yields exactly the hours for which any group has a key.
func TestHours(t *testing.T) {
	list := func(hour int64, shard int) string { return fmt.Sprintf("hour:%d:%d", hour, shard) }
	keys := func(hour int64) []string { return []string{list(hour, 0), list(hour, 1)} }
	mem := kvtest.NewMem(1, 2, 3)
	entry := format.Add("x", 1)
	want := []int64{1000, 1127, 1128, 1500, 1999, 2000}
	for i, hour := range want {
		mem.Values[uint32(1+i%3)][list(hour, i%2)] = kvtest.Stored{Data: entry.Append(nil)}
	}
	s := newTestStore(t, mem, Options{})
	found := func(groups int, from, to int64) (hours []int64, err error) {
		for hour, err := range s.Hours(t.Context(), groups, from, to, keys) {
			if err != nil {
				return hours, err
			}
			hours = append(hours, hour)
		}
		return hours, nil
	}
	got, err := found(3, 1000, 2000)
	require.NoError(t, err)
	require.Equal(t, want, got)
	got, err = found(3, 1001, 1999)
	require.NoError(t, err)
	require.Equal(t, want[1:5], got)
	got, err = found(3, 2001, 2000)
	require.NoError(t, err)
	require.Empty(t, got)

	mem.SetDown(3, true)
	_, err = found(3, 1000, 2000)
	require.ErrorIs(t, err, quorum.ErrGroupUnavailable)
	got, err = found(2, 1000, 2000)
	require.NoError(t, err)
	require.Equal(t, []int64{1000, 1127, 1500, 1999}, got)
}
