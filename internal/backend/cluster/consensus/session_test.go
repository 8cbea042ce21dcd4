package consensus

import (
	"fmt"
	"maps"
	"slices"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// session is a client that has got an answer, and goes on reading there without asking the leader, as with
// Runner.ReadBarrierAsOf. Each read must find the state after some entry: not before what was applied anywhere
// when it asked, nor before what it has read since.
type session struct {
	member *Member
	at     uint64 // the earliest index that explains its reads
}

func (s *session) begin(r *request) { *s = session{r.member, r.known} }

// replay extends the states by the entries that a member is the first to have applied.
func (w *world) replay(m *Member) {
	for index := uint64(len(w.states)); index <= m.log.applied.index && w.wrong == ""; index++ {
		// The place of an entry may have been used again already.
		i := slices.IndexFunc(m.log.recent, func(e *pb.Entry) bool { return e.GetIndex() == index })
		if i < 0 {
			w.wrong = fmt.Sprintf("entry %d was skipped by all members", index)
			return
		}
		state := maps.Clone(w.states[index-1])
		if e := m.log.recent[i]; e.GetType() == pb.EntryNormal && len(e.GetData()) > epochIDSize {
			id, _, err := decode(e.GetData())
			require.NoError(w.t, err)
			in := w.inputs[id]
			state[in.key], _ = state[in.key].do(in)
		}
		w.states = append(w.states, state)
	}
}

func (w *world) readInSession(s *server, k Key) {
	c := &s.session
	if s.member == nil || s.member != c.member || !s.member.inOrder(s.member.log.applied.index) && w.plant != "session during a copy" {
		return
	}
	w.unasked++
	got := w.read(s, k)
	for ; c.at < uint64(len(w.states)); c.at++ {
		if v := w.states[c.at][k]; v.found == got.found && v.data == got.data {
			return
		}
	}
	w.wrong = fmt.Sprintf("a session at member %d reads %v, which is older than what it knows", s.id, got)
}
