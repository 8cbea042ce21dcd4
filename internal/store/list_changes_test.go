package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func TestChangedSinceAgreesWithAComparison(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var snapshots []*List
	for range 2 { // The second list stands for a reload.
		live := NewList("list")
		for step := range 100 {
			entry := []func(string, format.Timestamp) format.ListEntry{format.Add, format.Drop}[r.IntN(2)]
			live.apply(entry(fmt.Sprint(r.IntN(1+step/4)), format.Timestamp(1+step+r.IntN(20))))
			snapshot := *live
			snapshot.names = live.names.snapshot()
			snapshots = append(snapshots, &snapshot)
		}
	}
	found := 0
	for _, before := range snapshots {
		for _, after := range snapshots {
			names, known := after.ChangedSince(before.Version())
			if !known {
				continue
			}
			for e := range after.WithTombstones() {
				old, _ := before.Get(e.Name)
				require.Equal(t, HashEntry(&old) != HashEntry(&e), slices.Contains(names, e.Name))
			}
			require.True(t, slices.IsSorted(names))
			found += len(names)
		}
	}
	require.Greater(t, found, 1000)
}
