package db

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// After each entry of a random log, with ties, duplicates, and late entries, the running totals
// equal a sum over the entire list.
func TestTotalsMatchTheList(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1))
		list := store.NewList("ledger:")
		running := newTotals(nil)
		for step := range 200 {
			item := QuotaItem{
				Kind:       []itemKind{ItemBlob, ItemManifest, ItemTag}[r.IntN(3)],
				Repository: fmt.Sprint("r", r.IntN(3)),
				Digest:     digest.FromString(fmt.Sprint(r.IntN(2))),
				Tag:        "t",
				Size:       r.Int64N(3),
			}
			e := item.permanentEntry(format.Timestamp(1 + step/20 + r.IntN(3)))
			e.Name += []string{"", "", ClaimSeparator + "a", ClaimSeparator + "b"}[r.IntN(4)]
			if r.IntN(2) == 0 {
				e = format.Drop(e.Name, e.Timestamp)
			}
			list.Add(e.Append(nil))
			running.Add(e.Append(nil))

			require.Equal(t, list.Len(), running.names)
			for _, lastClaim := range []string{"", "a", "b"} {
				selected := func(name string) bool { return ClaimID(name) <= lastClaim }
				require.Equal(t, sumOf(list, selected), running.withClaims(selected), "seed %d, step %d", seed, step)
			}
		}
	}
}

func sumOf(list *store.List, selected func(name string) bool) (sum Tally) {
	sizes := make(map[string]int64)
	for e := range list.All() {
		if selected(e.Name) {
			sizes[CountKey(e.Name)] = max(sizes[CountKey(e.Name)], int64(e.Size))
		}
	}
	for key, size := range sizes {
		sum.Bytes += size
		if itemKind(key[0]) == ItemTag {
			sum.Tags++
		}
	}
	return sum
}
