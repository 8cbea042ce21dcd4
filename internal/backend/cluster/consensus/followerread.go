package consensus

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// This file saves a round trip when a follower reads.
//
// Before the leader answers a ReadIndex request, a quorum of members must confirm that they were
// still in the leader's term after the read began (thesis, section 6.4). Raft collects these
// confirmations with a round of heartbeats. But the follower's request is already such a
// confirmation: it was sent after the read began, and its log summary contains the follower's term.
// With up to three voters, a voting follower and the leader are a quorum, so the leader can skip
// the heartbeats. This shortcut does not depend on clocks.

// answerConfirmedRead answers a MsgReadIndex at once if its sender and the leader form a quorum, so
// that no heartbeats are needed. It reports whether it has answered. The caller must have checked
// knowsCommitted.
func (m *Member) answerConfirmedRead(request *pb.Message) bool {
	s, c := m.raft.BasicStatus(), m.log.applied.members
	sender, ok := summaryOf(request)
	if !m.IsLeader() || !ok || sender.term != s.GetTerm() || request.GetFrom() == m.id {
		return false
	}
	if v := c.GetVoters(); len(v) > 3 || len(c.GetVotersOutgoing()) > 0 || !slices.Contains(v, m.id) || !slices.Contains(v, request.GetFrom()) {
		return false
	}
	m.work.Send = append(m.work.Send, &pb.Message{
		Type: pb.MsgReadIndexResp.Enum(), From: new(m.id), To: request.From, Term: new(s.GetTerm()),
		Index: new(s.GetCommit()), Entries: request.GetEntries(),
	})
	return true
}
