package consensus

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Members are added and removed one at a time, by the leader. A change that comes while another one
// is under way is dropped; ask Members what has happened.

// Errors of changes of the members.
var (
	// ErrNotLeader means that only the leader can do this.
	ErrNotLeader = errors.New("is not the leader")
	// ErrBehind means that the member does not have the whole log yet.
	ErrBehind = errors.New("is still catching up")
	// ErrLastVoter means that the last voter cannot be removed.
	ErrLastVoter = errors.New("is the only one with a vote")
	// ErrNotMember means that the group has no such member.
	ErrNotMember = errors.New("is not a member")
)

// Members returns those with a vote, and those that only learn.
func (m *Member) Members() (voters, learners []uint64) {
	c := m.log.applied.members
	return c.GetVoters(), c.GetLearners()
}

// Add adds a member without a vote. Its id must never have been in the group.
func (m *Member) AddLearner(id uint64) error { return m.change(pb.ConfChangeAddLearnerNode, id) }

// Promote gives a member a vote. It must have caught up: a vote that cannot be used makes the group
// weaker.
func (m *Member) Promote(id uint64) error {
	if !m.IsLeader() {
		return ErrNotLeader
	}
	p, ok := m.raft.Status().Progress[id]
	switch {
	case !ok:
		return ErrNotMember
	case p.Match < m.log.applied.index:
		return ErrBehind
	}
	return m.change(pb.ConfChangeAddNode, id)
}

// Demote takes the vote from a member, which goes on learning.
func (m *Member) Demote(id uint64) error {
	voters, _ := m.Members()
	switch {
	case !slices.Contains(voters, id):
		return ErrNotMember
	case len(voters) == 1:
		return ErrLastVoter
	}
	return m.change(pb.ConfChangeAddLearnerNode, id)
}

// Remove takes a member out of the group.
func (m *Member) Remove(id uint64) error {
	voters, learners := m.Members()
	switch {
	case !slices.Contains(voters, id) && !slices.Contains(learners, id):
		return ErrNotMember
	case slices.Equal(voters, []uint64{id}):
		return ErrLastVoter
	}
	return m.change(pb.ConfChangeRemoveNode, id)
}

// TransferLeadership makes another member the leader, as before the end of a process: otherwise the others would
// wait for it. It does nothing at a member that does not lead.
func (m *Member) TransferLeadership(to uint64) {
	if m.IsLeader() {
		m.do(func() error { m.raft.TransferLeader(to); return nil })
	}
}

func (m *Member) change(kind pb.ConfChangeType, id uint64) error {
	switch {
	case m.failed != nil:
		return m.failed
	case m.raft.BasicStatus().RaftState != raft.StateLeader:
		return ErrNotLeader
	}
	m.requests.changing = true
	return m.guard(func() error { return m.raft.ProposeConfChange(&pb.ConfChange{Type: kind.Enum(), NodeId: new(id)}) })
}
