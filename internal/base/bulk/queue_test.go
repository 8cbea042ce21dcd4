package bulk

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// download is a simulated transfer.
type download struct {
	client uint64
	turns  int // how many turns it still needs
}

// simulate runs downloads on a virtual clock, one quantum for each turn. It returns the turn in
// which each client has finished, and the longest wait for a turn.
func simulate(t *testing.T, clients int, downloads []download) (finished []int, longestWait time.Duration) {
	finished = make([]int, clients)
	synctest.Test(t, func(*testing.T) {
		var q queue
		for i, d := range downloads {
			q.push(seniority{client: d.client, connection: uint64(i)})
		}
		for turn := 1; q.len() > 0; turn++ {
			next := q.pop()
			longestWait = max(longestWait, time.Since(next.arrived))
			time.Sleep(quantum)
			finished[next.client] = turn
			d := &downloads[next.connection]
			d.turns--
			if d.turns > 0 {
				q.push(next.seniority)
			}
		}
	})
	return finished, longestWait
}

func TestFirstNodesOfAStormFinishFirst(t *testing.T) {
	const nodes = 1200
	random := rand.New(rand.NewPCG(1, 0))
	var downloads []download
	for _, i := range random.Perm(3 * nodes) {
		downloads = append(downloads, download{client: uint64(i % nodes), turns: 8 + random.IntN(16)})
	}
	finished, longestWait := simulate(t, nodes, downloads)
	slices.Sort(finished)
	require.Less(t, finished[nodes/2], finished[nodes-1]*6/10, "the median node")
	require.LessOrEqual(t, longestWait, maxWait+time.Duration(len(downloads))*quantum, "every download advances")
}

func TestLargeClientDoesNotHoldUpASmallPull(t *testing.T) {
	const small = 4 // turns
	for connections, slowdown := range map[int]int{3: 1, stormLength - 1: 1, 2 * stormLength: fairShare} {
		downloads := slices.Repeat([]download{{client: 0, turns: 200}}, connections)
		downloads = append(downloads, download{client: 1, turns: small})
		finished, _ := simulate(t, 2, downloads)
		roundRobin := small * len(downloads)
		require.LessOrEqual(t, finished[1], slowdown*roundRobin, "beside %d connections", connections)
	}
}

func TestLongLivedClientLosesItsSeniority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Scheduler)
		old := s.rankOf("192.0.2.1")
		time.Sleep(rankLifetime / 2)
		newer := s.rankOf("192.0.2.2")
		require.Less(t, old, newer)
		require.Equal(t, old, s.rankOf("192.0.2.1"), "a further connection of the same client")
		time.Sleep(rankLifetime/2 + time.Second)
		require.Greater(t, s.rankOf("192.0.2.1"), s.rankOf("192.0.2.2"))
	})
}
