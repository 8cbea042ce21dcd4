package consensus

import pb "go.etcd.io/raft/v3/raftpb"

// The leader announces each new commit index with an empty MsgApp, and a follower's Raft answers by
// repeating its previous acknowledgement. A member does not send these repeated acknowledgements.
// In a group of three, that saves two of the nine messages that a follower's proposal causes.
//
// Dropping them is safe, because Raft tolerates the loss of any message. If the leader has missed
// the original acknowledgement, it sends a MsgApp after the next heartbeat, and the first
// acknowledgement after a heartbeat is always sent.

// ack identifies a MsgAppResp that accepts entries.
type ack struct{ to, term, index uint64 }

// repeatsAck reports whether a response merely repeats the previous acknowledgement, and can
// therefore be dropped. The first acknowledgement after a heartbeat never counts as a repetition.
// If repeatsAck returns false, the caller must send the response, because later calls assume that
// it was sent.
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
