package bulk

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// download is a simulated transfer.
type download struct {
	client int
	start  int // the turn before which it begins
	turns  int // how many turns it still needs
}

// simulate runs downloads on a virtual clock, one quantum for each turn. It returns the turn in
// which each client has finished, and the longest wait for a turn.
func simulate(t *testing.T, clients int, downloads []download) (finished []int, longestWait time.Duration) {
	finished = make([]int, clients)
	synctest.Test(t, func(*testing.T) {
		var s Scheduler
		var q queue
		waiting := make(map[*ticket]int)
		enqueue := func(i int) {
			from := &connection{scheduler: &s, client: fmt.Sprint(downloads[i].client), number: uint64(i)}
			waiting[q.push((&transfer{connection: from, lane: Download}).chargeTurn())] = i
		}
		for turn, begun := 0, 0; turn == 0 || q.len() > 0; turn++ {
			for ; begun < len(downloads) && downloads[begun].start == turn; begun++ {
				enqueue(begun)
			}
			next := q.pop()
			longestWait = max(longestWait, time.Since(next.arrived))
			time.Sleep(quantum)
			d := &downloads[waiting[next]]
			finished[d.client] = turn
			d.turns--
			if d.turns > 0 {
				enqueue(waiting[next])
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
		downloads = append(downloads, download{client: i % nodes, turns: 8 + random.IntN(16)})
	}
	finished, longestWait := simulate(t, nodes, downloads)
	slices.Sort(finished)
	require.Less(t, finished[nodes/2], finished[nodes-1]*6/10, "the median node")
	require.LessOrEqual(t, longestWait, maxWait+time.Duration(len(downloads))*quantum, "every download advances")
}

// A small pull is no slower than if all connections took equal turns, as they do in a server
// without a scheduler.
func TestBusyClientsDoNotHoldUpASmallPull(t *testing.T) {
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		busyClients := 1 + random.IntN(3)
		connections := []int{3, stormLength - 1, stormLength + 1, 180}[seed%4]
		var downloads []download
		for i := range connections {
			downloads = append(downloads, download{client: i % busyClients, turns: 40})
		}
		small := download{client: busyClients, start: random.IntN(10 * connections), turns: 2 + random.IntN(8)}
		finished, _ := simulate(t, busyClients+1, append(downloads, small))
		roundRobin := small.turns * (connections + 1)
		require.LessOrEqual(t, finished[small.client]-small.start, roundRobin, "seed %d", seed)
	}
}

func TestLongLivedClientLosesItsSeniority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Scheduler)
		old := s.accountOf("192.0.2.1").rank
		time.Sleep(accountLifetime / 2)
		newer := s.accountOf("192.0.2.2").rank
		require.Less(t, old, newer)
		require.Equal(t, old, s.accountOf("192.0.2.1").rank, "a further connection of the same client")
		time.Sleep(accountLifetime/2 + time.Second)
		require.Greater(t, s.accountOf("192.0.2.1").rank, s.accountOf("192.0.2.2").rank)
	})
}
