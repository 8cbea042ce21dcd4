package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Two ticks after both survivors have noticed a crash, a pending proposal is committed, whichever
// survivor notices first or has the longer log.
func TestCrashedLeaderIsReplacedBeforeTheTimeout(t *testing.T) {
	for _, order := range [][]uint64{{2, 3}, {3, 2}} {
		for _, upToDate := range [][]uint64{{1, 2, 3}, {1, 2}, {1, 3}} {
			for delay := range 4 {
				g := newGroup(t, 1, 2, 3)
				g.elect(1)
				g.connect(upToDate)
				require.NoError(t, g.members[1].Propose(1, Change{Key: keys[0], Data: []byte("before")}))
				g.run()
				g.connect([]uint64{2, 3})
				require.NoError(t, g.members[3].Propose(2, Change{Key: keys[0], Data: []byte(", after"), Append: true}))

				g.members[order[0]].SuspectLeader(1)
				g.tick(delay, 2, 3)
				g.members[order[1]].SuspectLeader(1)
				g.run()
				g.tick(2, 2, 3)
				require.True(t, g.results[2], "order %v, up to date %v, delay %d", order, upToDate, delay)
				require.Equal(t, "before, after", string(g.disks[3].now[keys[0]].Data))
			}
		}
	}
}

func TestRefusalThatOneMemberSeesKeepsTheLeader(t *testing.T) {
	for _, network := range [][][]uint64{{nil}, {{1, 3}, {2, 3}}} {
		g := newGroup(t, 1, 2, 3)
		g.elect(1)
		term := g.members[1].raft.BasicStatus().GetTerm()
		g.connect(network...)
		for range 3 * electionTicks {
			g.members[2].SuspectLeader(1)
			g.run()
			g.tick(1, 1, 2, 3)
		}
		g.connect(nil)
		g.tick(1, 1)
		for _, m := range g.members {
			require.Equal(t, term, m.raft.BasicStatus().GetTerm())
			require.EqualValues(t, 1, m.raft.BasicStatus().Lead)
		}
	}
}

// refusing is a network in which a stopped member refuses connections.
type refusing struct{ *network }

func (n refusing) Refuses(id uint64) bool { return n.runner(id).Err() != nil }

func TestRunnerNoticesCrashedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := refusing{&network{runners: map[uint64]*Runner{}}}
		voters := []uint64{1, 2, 3}
		for _, id := range voters {
			r, err := Run(Config{ID: id, Records: &memory{disk: newDisk()}, Voters: voters}, n)
			require.NoError(t, err)
			defer r.Close()
			n.set(id, r)
			time.Sleep(tick / 3)
		}
		require.NoError(t, n.runner(1).ReadBarrier(t.Context()))
		synctest.Wait()
		leader := n.runner(1).Status().Leader
		n.runner(leader).Close()
		crashed := time.Now()
		require.NoError(t, n.runner(leader%3+1).ReadBarrier(t.Context()))
		require.LessOrEqual(t, time.Since(crashed), 3*tick, "in simulated time")
	})
}
