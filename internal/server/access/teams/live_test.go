package teams

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Concurrent requests pass their lists in any order, and the lists may have been reloaded.
func TestLiveIDsDependOnlyOnTheirLists(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	groups := kvtest.NewMem(1)
	records := newMachine(t, groups, 0).records
	var live liveIDs
	var history [][2]*store.List
	var got, want [][]string
	for range 1000 {
		list := db.TeamsList
		if random.IntN(8) == 0 {
			list = db.RevocationsList
		}
		change := format.Add
		if random.IntN(3) == 0 {
			change = format.Drop
		}
		require.NoError(t, records.Append(t.Context(), list, change(fmt.Sprint(random.IntN(30)), records.Now())))
		reader := records
		if random.IntN(20) == 0 {
			reader = newMachine(t, groups, 0).records
		}
		entries, err := reader.List(t.Context(), db.TeamsList)
		require.NoError(t, err)
		revoked, err := reader.List(t.Context(), db.RevocationsList)
		require.NoError(t, err)
		history = append(history, [2]*store.List{entries, revoked})

		recent := history[max(0, len(history)-3):]
		entries, revoked = recent[random.IntN(len(recent))][0], recent[random.IntN(len(recent))][1]
		got = append(got, live.update(entries, revoked))
		want = append(want, new(liveIDs).update(entries, revoked))
	}
	for i := range want { // only now, because a result must never change
		require.True(t, slices.Equal(want[i], got[i]), "step %d: %q instead of %q", i, got[i], want[i])
	}
}

func TestWithholdingNeedsNoChangeOfTheLists(t *testing.T) {
	m := newMachine(t, kvtest.NewMem(1), 0)
	var withheld string
	m.Withhold(func(id string) bool { return id == withheld })
	m.create("other")
	withheld = m.create("shop").ID()
	require.Nil(t, m.shop())
	withheld = ""
	require.Len(t, m.current().All(), 2)
}
