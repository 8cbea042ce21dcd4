package store

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// ScanList finds the names that List finds, also in a log that it must read in several parts.
func TestScanList(t *testing.T) {
	longtest.Skip(t)
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		s := newTestStore(t, kvtest.NewMem(groups...), Options{})
		entries, now := make([]format.ListEntry, 2*listWindow/200), s.Now()
		for i := range entries {
			entries[i] = format.Add(fmt.Sprintf("%0200d", i), now)
		}
		appendAll(t, s, "long", entries)
		for _, list := range []string{"long", "missing"} {
			var names []string
			require.NoError(t, s.ScanList(t.Context(), list, func(e format.ListEntry) error {
				names = append(names, e.Name)
				return nil
			}))
			slices.Sort(names)
			require.Equal(t, namesIn(t, s, list), slices.Compact(names))
		}

		enough, calls := errors.New("enough"), 0
		require.ErrorIs(t, s.ScanList(t.Context(), "long", func(format.ListEntry) error { calls++; return enough }), enough)
		require.Equal(t, 1, calls)
	}
}
