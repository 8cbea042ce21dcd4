package consensus

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// This file replaces a crashed leader without waiting for the election timeout.
//
// A follower whose connections the leader's address refuses forgets that leader, so that it grants
// pre-votes, and asks for pre-votes itself. A false alarm is harmless: the term advances only if a
// majority has lost the leader, and reads use no lease.

// CrashDetector is a Network that can tell that no process listens at a member's address.
type CrashDetector interface {
	// Refuses reports, without blocking, whether the last attempt to connect to a member was
	// refused.
	Refuses(member uint64) bool
}

// suspicion records that a member has forgotten its leader.
type suspicion struct {
	leader, term uint64
	tick         int
}

// SuspectLeader reports that the given member seems to have crashed. It has no effect unless that
// member is the leader. It acts once per term, so that a member that still hears its leader does
// not keep forgetting it.
func (m *Member) SuspectLeader(id uint64) {
	m.do(func() error {
		s := m.raft.BasicStatus()
		if s.Lead != id || s.RaftState != raft.StateFollower || m.suspicion.term == s.GetTerm() {
			return nil
		}
		m.suspicion = suspicion{leader: id, term: s.GetTerm(), tick: m.ticks}
		if err := m.raft.ForgetLeader(); err != nil {
			return err
		}
		return m.campaignInTurn()
	})
}

// isReplacingLeader reports whether the member has recently forgotten its leader, and no election
// has begun since. After electionTicks, the ordinary timeout takes over.
func (m *Member) isReplacingLeader() bool {
	s := m.raft.BasicStatus()
	isRecent := m.suspicion.leader != raft.None && m.ticks-m.suspicion.tick < electionTicks
	return isRecent && m.suspicion.term == s.GetTerm() && s.Lead == raft.None
}

// outranks reports whether this member ignores a pre-vote request in favor of its own. If the turns
// of two members with equal logs coincide, both would otherwise become candidates, and split the
// vote. The lower ID wins.
func (m *Member) outranks(request *pb.Message) bool {
	if !m.isReplacingLeader() || m.raft.BasicStatus().RaftState != raft.StatePreCandidate {
		return false
	}
	return m.id < request.GetFrom() && m.log.last() == request.GetIndex()
}

// campaignInTurn starts a pre-vote if the leader is suspected, and it is this member's turn. The
// voters take turns, one per tick, which avoids most split votes. They try repeatedly, because the
// others may notice the crash later, or have a longer log.
func (m *Member) campaignInTurn() error {
	if !m.isReplacingLeader() {
		return nil
	}
	voters := slices.Sorted(slices.Values(m.log.applied.members.GetVoters()))
	voters = slices.DeleteFunc(voters, func(id uint64) bool { return id == m.suspicion.leader })
	if len(voters) == 0 || voters[(m.ticks-m.suspicion.tick)%len(voters)] != m.id {
		return nil
	}
	return m.raft.Campaign()
}

// checkLeader suspects the leader if its address refuses connections.
func (r *Runner) checkLeader() {
	detector, ok := r.network.(CrashDetector)
	if leader := r.Status().Leader; ok && leader != raft.None && detector.Refuses(leader) {
		r.member.SuspectLeader(leader)
	}
}
