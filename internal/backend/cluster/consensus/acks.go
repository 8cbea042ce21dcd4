package consensus

import pb "go.etcd.io/raft/v3/raftpb"

// The leader announces each new commit index with an empty MsgApp, and a follower's Raft answers by repeating its
// previous acknowledgement. In a group of three, these repetitions are two of the nine messages that a follower's
// proposal causes, so a member does not send them.
//
// Dropping them is safe, because Raft tolerates the loss of any message. If the leader has missed the original
// acknowledgement, it sends a MsgApp after the next heartbeat, and the first acknowledgement after a heartbeat is
// always sent.

// ack identifies a MsgAppResp that accepts entries.
type ack struct{ to, term, index uint64 }

// repeatsAck reports whether a response is the same as the previous acknowledgement that was sent since the latest
// heartbeat. If repeatsAck returns false, the caller must send the response.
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
