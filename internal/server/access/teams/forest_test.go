package teams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// randomEntries returns trees of three teams, with rivals and with robots of other teams.
func randomEntries(random *rand.Rand) (entries []entry) {
	for i := range 30 {
		team := fmt.Sprint("team", random.IntN(3))
		e := entry{ID: fmt.Sprint(i), Created: time.Unix(random.Int64N(10), 0), Namespace: "teams/" + team}
		if i >= 5 {
			e.Namespace = ""
			e.Parent = entries[random.IntN(i)].ID
			e.Role = policy.Roles[random.IntN(len(policy.Roles))]
			e.Member = fmt.Sprint("user", random.IntN(3))
		}
		if i >= 5 && random.IntN(4) == 0 {
			e.Member = policy.TeamRobot("ci", team)
			e.Robot = "robot of " + team
		}
		entries = append(entries, e)
	}
	return entries
}

// Entries appear and disappear in any order, as they can when groups answer in turns.
func TestSnapshotsDependOnlyOnTheirEntries(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		entries := randomEntries(random)
		f := newForest()
		for range 100 {
			earlier, earlierEntries := f.last, slices.Collect(maps.Values(f.entries))
			for range 1 + random.IntN(3) {
				if e := entries[random.IntN(len(entries))]; random.IntN(4) == 0 {
					f.remove(e.ID)
				} else {
					f.add(e)
				}
			}
			require.Equal(t, snapshotOf(slices.Collect(maps.Values(f.entries))).All(), f.snapshot().All(), "seed %d", seed)
			require.Equal(t, snapshotOf(earlierEntries).All(), earlier.All(), "seed %d: a snapshot never changes", seed)
		}
	}
}

func TestChangeRebuildsOnlyItsTeam(t *testing.T) {
	m := newMachine(t, kvtest.NewMem(1), 0)
	other := m.create("other")
	m.set(m.create("shop"), "ann", policy.Lead)
	require.Equal(t, policy.Lead, m.shop().Members["ann"].Role)
	require.Same(t, other, m.current().Find("other"))
}

func TestCycleOfParentsFormsNoTeam(t *testing.T) {
	require.Empty(t, snapshotOf([]entry{{ID: "a", Parent: "b"}, {ID: "b", Parent: "a"}}).All())
}
