package consensus

import pb "go.etcd.io/raft/v3/raftpb"

// The leader announces each new commit index with an empty MsgApp, and Raft answers it by repeating its previous
// acknowledgement. These repetitions are two of the nine messages that a follower's proposal costs three members, so a
// member drops them. That is safe, because any message may be lost. If the leader has missed the original, it sends
// a MsgApp after the next heartbeat, and the first acknowledgement after a heartbeat is always sent.

// ack identifies a MsgAppResp that accepts entries.
type ack struct{ to, term, index uint64 }

// repeatsAck reports whether a response repeats the last acknowledgement since the last heartbeat. If it does not,
// the caller must send it.
func (m *Member) repeatsAck(response *pb.Message) bool {
	if response.GetType() != pb.MsgAppResp {
		return false
	}
	previous := m.lastAck
	if response.GetReject() {
		m.lastAck = ack{}
		return false
	}
	m.lastAck = ack{response.GetTo(), response.GetTerm(), response.GetIndex()}
	return m.lastAck == previous
}
