package consensus

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// A planted bug is a deliberate fault that disables one safeguard, without changing the product
// code. The simulation must find every planted bug. That shows that the simulation's faults and
// checks are strong enough to notice when a safeguard is missing.

// plantedBugs names the deliberate bugs that the simulation must find without rolling back disks.
var plantedBugs = []string{
	"lying disk", "restored backup", "no index", "reads without a majority", "session during a snapshot", "session without an answer",
	"leader accepts duplicates", "proposals ignore the term",
	"snapshot removes nothing", "snapshot without indexes", "snapshot drops records", "changed keys are not tracked",
	"parts are not counted", "late parts are accepted", "commit index is not stored", "read responses from before a restart",
	"replaced membership change stays pending", "leader ignores the expiry of proposal IDs",
}

// plantedRollbackBugs names the deliberate bugs that the simulation can find only by rolling back
// disks.
var plantedRollbackBugs = []string{"no summaries", "epochs without IDs", "history is not stored"}

// firstSeeds holds, for the bugs that few seeds reveal, the seed at which the search begins. The
// search wraps around, so an outdated entry costs only time. The test logs the seed that has
// revealed each bug.
var firstSeeds = map[string]uint64{
	"session during a snapshot": 13, "changed keys are not tracked": 80, "parts are not counted": 25, "commit index is not stored": 15,
	"replaced membership change stays pending": 63, "no summaries": 25, "epochs without IDs": 110,
}

func TestSimulationFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	find := func(name, plant string, simulate func(*testing.T, uint64, string) (*world, string)) {
		t.Run(name, func(t *testing.T) {
			const searched = 1000
			for i := range uint64(searched) {
				seed := (firstSeeds[plant] + i) % searched
				if _, violation := simulate(t, seed, plant); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Fatal("the bug was not found")
		})
	}
	for _, plant := range plantedBugs {
		find(plant, plant, run)
	}
	for _, plant := range plantedRollbackBugs {
		find(plant+", with rollbacks", plant, runWithRollbacks)
	}
}

func (w *world) plantInDisk(d *disk) {
	d.lies = w.plant == "lying disk"
	d.corrupt = func(k Key, r *Record) {
		switch {
		case w.plant == "no index" && !IsReserved(&k):
			r.Index = 1
		case w.plant == "history is not stored" && k == historyKey:
			r.Data = nil
		case w.plant == "commit index is not stored" && k == stateKey:
			var s state
			require.NoError(w.t, s.decode(r.Data))
			s.hard.Commit = nil
			r.Data, _ = s.encode()
		}
	}
}

func (w *world) plantAtStart(s *server) {
	if w.plant == "epochs without IDs" {
		s.member.random = func() uint64 { return 0 }
	}
}

func (w *world) plantInMember(s *server) {
	m := s.member
	switch w.plant {
	case "leader accepts duplicates":
		m.requests.accepted = map[uint64]struct{}{}
	case "leader ignores the expiry of proposal IDs":
		m.requests.expiredEnd = 0
	case "proposals ignore the term":
		for _, p := range m.requests.proposals {
			p.term = 0
		}
	case "replaced membership change stays pending":
		s.lastChange = max(s.lastChange, m.log.lastChange)
		m.log.lastChange = s.lastChange
	case "changed keys are not tracked":
		for _, t := range m.transfers {
			clear(t.changed)
		}
	}
}

// plantInMessage returns the message that the recipient gets, after the planted bug has altered it.
func (w *world) plantInMessage(msg *pb.Message, to *server) *pb.Message {
	switch {
	case w.plant == "read responses from before a restart" && msg.GetType() == pb.MsgReadIndexResp:
		msg = proto.CloneOf(msg)
		round := min(binary.LittleEndian.Uint64(msg.GetEntries()[0].GetData()), to.member.requests.round)
		msg.Entries[0].Data = binary.LittleEndian.AppendUint64(nil, round)
	case w.plant == "parts are not counted" && msg.GetType() == pb.MsgSnap:
		msg = proto.CloneOf(msg)
		msg.Context = to.member.received.encode()
	case w.plant == "no summaries":
		msg = withoutEpochs(proto.CloneOf(msg))
		if msg.GetType() == pb.MsgSnap {
			msg.Snapshot.Data = nil
		}
	}
	return msg
}

// plantInPart returns the snapshot part that the recipient gets, after the planted bug has altered
// it.
func (w *world) plantInPart(p SnapshotPart, to *server) SnapshotPart {
	var c partContext
	_, err := parseNumbers(p.Context, c.fields()...)
	require.NoError(w.t, err)
	p.Records = slices.Clone(p.Records)
	switch w.plant {
	case "snapshot removes nothing":
		p.Index = 0
	case "snapshot without indexes":
		for i := range p.Records {
			p.Records[i].Index = min(p.Records[i].Index, w.servers[c.leader-1].passIndex(to.id))
		}
	case "snapshot drops records":
		p.Index, p.Keys = 0, p.Keys[:len(p.Keys)/2]
	case "parts are not counted":
		c.parts = 0
	case "late parts are accepted":
		s := to.member.raft.BasicStatus()
		c.leader, c.term, c.readAt = s.Lead, s.GetTerm(), to.member.log.applied.index
		to.member.received = c.transferPosition
	}
	p.Context = c.encode()
	return p
}

// passIndex returns the index of the snapshot that a server is sending to a member, or 1 if there
// is none.
func (s *server) passIndex(to uint64) uint64 {
	if s.member == nil || s.member.transfers[to] == nil {
		return 1
	}
	return s.member.transfers[to].index()
}
