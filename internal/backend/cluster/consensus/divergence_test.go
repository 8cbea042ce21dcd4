package consensus

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// write commits a value for keys[0] through a member.
func (g *group) write(id uint64, value string) {
	g.t.Helper()
	proposal := randomID()
	require.NoError(g.t, g.members[id].Propose(proposal, Change{Key: keys[0], Data: []byte(value)}))
	g.run()
	require.True(g.t, g.results[proposal], "the write of %q was not acknowledged", value)
}

// serves reports whether a member completes a linearizable read.
func (g *group) serves(id uint64) bool {
	read := randomID()
	g.members[id].ReadIndex(read)
	g.run()
	return g.results[read]
}

func (g *group) value(id uint64) string { return string(g.disks[id].now[keys[0]].Data) }

// image saves a copy of the disks of the given members. It returns a function that rolls the disks
// back to that copy and restarts the members.
func (g *group) image(ids ...uint64) (restore func()) {
	saved := map[uint64]map[Key]Record{}
	for _, id := range ids {
		saved[id] = maps.Clone(g.disks[id].now)
	}
	return func() {
		for id, records := range saved {
			g.disks[id].now = records
			g.start(id)
		}
	}
}

// split returns a group of three members. Members 2 and 3 were rolled back and then continued
// without member 1. Member 1 still believes that it is the leader, and stores the acknowledged
// value "lost". Members 2 and 3 store the value "kept".
func split(t *testing.T, reuseTerm bool, laterWrites int) *group {
	g := newGroup(t)
	g.capacity = 16
	for id := range uint64(3) {
		g.start(id+1, 1, 2, 3)
	}
	g.elect(1)
	g.write(1, "old")
	restore := g.image(2, 3)
	if reuseTerm {
		g.start(1)
		g.start(2)
		g.start(3)
		g.elect(1)
	}
	g.write(1, "lost")
	restore()
	g.connect([]uint64{2, 3})
	g.elect(2)
	for range 1 + laterWrites {
		g.write(2, "kept")
	}
	g.connect(nil)
	return g
}

// The member in the minority stops and keeps its data. It does not matter whether that member still
// believes that it is the leader, or how far it is behind.
func TestDivergedMemberStops(t *testing.T) {
	for name, c := range map[string]struct {
		reuseTerm, restart bool
		laterWrites        int
	}{
		"new term":                  {restart: true},
		"reused term":               {reuseTerm: true, restart: true},
		"leader of an earlier term": {},
		"leader of the same term":   {reuseTerm: true},
		"needs a snapshot":          {reuseTerm: true, restart: true, laterWrites: 50},
	} {
		t.Run(name, func(t *testing.T) {
			g := split(t, c.reuseTerm, c.laterWrites)
			if c.restart {
				g.start(1)
			}
			for range 2 * verdictTicks {
				g.tick(1, 1, 2, 3)
				require.False(t, g.serves(1))
			}
			require.ErrorIs(t, g.stopped[1], ErrDiverged)
			require.Len(t, g.stopped, 1)
			require.Equal(t, []uint64{1}, g.members[2].status().Conflicts)
			require.Equal(t, "lost", g.value(1))
			g.write(3, "later")

			g.connect()
			g.start(1)
			g.run()
			require.ErrorIs(t, g.stopped[1], ErrDiverged, "after a restart")
		})
	}
}

// Two members whose logs contradict each other do not form a quorum. Neither member stops, because
// without the third member neither can tell which log is wrong.
func TestDivergedMemberCountsTowardNoQuorum(t *testing.T) {
	g := split(t, true, 0)
	g.connect([]uint64{1, 2})
	g.tick(10*electionTicks, 1, 2)
	require.False(t, g.serves(1))
	require.False(t, g.serves(2))
	require.Empty(t, g.stopped)
	require.Equal(t, []string{"lost", "kept"}, []string{g.value(1), g.value(2)})
}

// withoutEpochs gives a message a summary that contradicts no log.
func withoutEpochs(msg *pb.Message) *pb.Message {
	new(summary).attachTo(msg)
	return msg
}

// Even if the epochs are unknown, a member stops with ErrDiverged when the leader tries to replace
// one of the member's committed entries.
func TestDivergenceWithoutEpochs(t *testing.T) {
	g := split(t, false, 0)
	g.start(1)
	g.pass = func(m *pb.Message) bool { withoutEpochs(m); return true }
	g.tick(electionTicks/2, 1, 2, 3)
	require.ErrorIs(t, g.stopped[1], ErrDiverged)
	require.Len(t, g.stopped, 1)
}

func TestMessageWithoutSummaryIsDropped(t *testing.T) {
	g := newGroup(t, 1, 2, 3)
	g.elect(1)
	require.True(t, g.serves(1))
	g.pass = func(m *pb.Message) bool { m.ProtoReflect().SetUnknown(nil); return true }
	require.False(t, g.serves(1))
	require.Empty(t, g.stopped)
}

// A follower's disk is rolled back. Its log is still long enough to reach the leader's commit
// index, but contains different entries than the leader's log. The follower must stop instead of
// committing these entries.
func TestRolledBackFollowerCommitsNoStaleEntries(t *testing.T) {
	g := newGroup(t, 1, 2, 3)
	g.elect(1)
	g.connect([]uint64{2, 3})
	for id := range uint64(5) {
		require.NoError(t, g.members[1].Propose(id+1, Change{Key: keys[0], Data: []byte("never committed")}))
	}
	g.run()
	restore := g.image(1)
	for id := range uint64(3) {
		g.start(id + 1)
	}
	g.elect(2)
	g.connect(nil)
	g.tick(2, 2)
	g.write(2, "committed")
	restore()
	g.tick(3, 2)
	require.ErrorIs(t, g.stopped[1], ErrLostEntries)
	require.Empty(t, g.value(1))
}

// A member receives part of a snapshot, and then the other members are rolled back. The member's
// log is still a prefix of their logs, but its records contain changes that the other members have
// lost. The member must stop with ErrDiverged.
func TestSnapshotPartFromLostHistory(t *testing.T) {
	g := newGroup(t)
	g.capacity = 16
	for id := range uint64(3) {
		g.start(id+1, 1, 2, 3)
	}
	g.elect(1)
	restore := g.image(1, 2)
	g.connect([]uint64{1, 2})
	for range 50 {
		g.write(1, "lost")
	}
	g.pass = func(m *pb.Message) bool { return m.Snapshot == nil }
	g.tick(3, 1)
	g.start(3)
	require.Equal(t, "lost", g.value(3))
	require.True(t, g.members[3].status().InstallingSnapshot)

	restore()
	g.connect(nil)
	g.elect(1)
	g.tick(2*verdictTicks, 1, 2, 3)
	require.ErrorIs(t, g.stopped[3], ErrDiverged)
}

// A member is downgraded to an older release, which moves the checkpoint without updating the
// stored history of epochs. When the member is upgraded again, it must rebuild the history from the
// log. Otherwise it would attribute the entries of a later leader to the last epoch that it has
// stored.
func TestHistoryAfterDowngrade(t *testing.T) {
	g := newGroup(t)
	g.capacity = 16
	restart := func(leader uint64) {
		for id := range uint64(3) {
			g.start(id+1, 1, 2, 3)
		}
		g.elect(leader)
		for range 20 {
			g.write(leader, "x")
		}
	}
	restart(1)
	stale := g.disks[3].now[historyKey]
	restart(2)
	g.disks[3].now[historyKey] = stale
	restart(1)
	require.Empty(t, g.stopped)
	require.Equal(t, g.members[1].log.history[2:], g.members[3].log.history)
	require.True(t, g.serves(3))
}

func TestRunnerStaysDiverged(t *testing.T) {
	cfg := Config{ID: 1, Records: filled(0), Voters: []uint64{1}}
	r, err := Run(cfg, &network{})
	require.NoError(t, err)
	require.NoError(t, r.Diverged("a record differs"))
	r, err = Run(cfg, &network{})
	require.NoError(t, err)
	defer r.Close()
	require.ErrorIs(t, r.Err(), ErrDiverged)
	require.ErrorContains(t, r.ReadBarrier(t.Context()), "a record differs")
}

func TestHistoryIsBounded(t *testing.T) {
	var h history
	for i := range uint64(maxEpochs + 5) {
		h = h.add(epoch{term: i + 1, first: 10 * (i + 1), id: i})
	}
	require.Len(t, h, maxEpochs)
	require.Zero(t, h.at(59))
	require.Equal(t, epoch{6, 60, 5}, h.at(69))
}

func FuzzSummary(f *testing.F) {
	msg := &pb.Message{}
	(&summary{fromLeader, 3, 8, 9, 3, history{{1, 2, 77}, {3, 7, 0}}}).attachTo(msg)
	f.Add([]byte(msg.ProtoReflect().GetUnknown()))
	f.Fuzz(func(t *testing.T, b []byte) {
		msg := &pb.Message{}
		msg.ProtoReflect().SetUnknown(b)
		s, ok := summaryOf(msg)
		if !ok {
			return
		}
		s.attachTo(msg)
		again, ok := summaryOf(msg)
		require.True(t, ok)
		require.Equal(t, s, again)
	})
}
