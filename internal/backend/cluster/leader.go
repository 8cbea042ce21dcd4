package cluster

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// The leader calls leadership.step every stepInterval while a membership change is in progress,
	// and every idleInterval otherwise.
	stepInterval = 200 * time.Millisecond
	idleInterval = time.Second
	// drainTime is how long a leaving member keeps serving after its health check has begun to
	// fail. It is longer than load balancers take to notice the failing check.
	drainTime = 30 * time.Second
	// takeoverAfter is how long a voter may be unusable (see candidate.usable) before the leader
	// promotes a learner in its place. It is longer than a reboot takes.
	takeoverAfter = 2 * time.Minute
	// transferInterval is the minimum time between attempts to transfer the leadership, because
	// writes wait during each attempt.
	transferInterval = 15 * time.Second
)

// leadership is the state that this member keeps for one term as the leader. The state is not
// replicated, so a new leader starts with an empty state.
type leadership struct {
	*Cluster
	term         uint64
	unusable     map[ID]time.Time // the time at which each unusable member became unusable
	draining     map[ID]time.Time // the time at which each draining member began to drain
	lastTransfer time.Time
	proof        *chunkProof // nil unless the future voters have been announced; see proveChunks
}

// chunkProof tracks the check that must precede a change of the voters. The leader announces the
// future voters in the log, and each remaining member then compares its chunks with the other
// members to show that it has them all. See replicated.KV.AnnounceVoters.
type chunkProof struct {
	voters, leaving []ID
	index           uint64      // log index of the entry that announced the future voters
	requested       map[ID]bool // members that were asked to compare their chunks
}

// lead reconciles Raft's configuration with the membership whenever this member is the leader.
func (c *Cluster) lead() {
	var l *leadership
	for wait := stepInterval; sleep.For(c.ctx, wait) == nil; {
		wait = stepInterval
		status := c.store.Member().Status()
		if !status.IsLeader || status.AppliedTerm != status.Term || c.store.Member().Err() != nil {
			continue
		}
		// Record which entries each member has acknowledged, because Raft forgets this at the next
		// election.
		for _, p := range status.Progress {
			c.witness(ID(p.ID), min(p.Match, status.Commit))
		}
		if l == nil || l.term != status.Term {
			l = &leadership{Cluster: c, term: status.Term, unusable: map[ID]time.Time{}, draining: map[ID]time.Time{}}
		}
		ctx, cancel := context.WithTimeout(c.ctx, changeTimeout)
		idle, err := l.step(ctx)
		cancel()
		if idle {
			wait = idleInterval
		}
		if err != nil && c.ctx.Err() == nil {
			c.log.Debug("cannot change the members of the cluster yet", "error", err)
		}
	}
}

// step makes at most one change to the cluster. It returns true if there is nothing to do and
// nothing to wait for.
func (l *leadership) step(ctx context.Context) (idle bool, err error) {
	ms, _, err := l.readMembership(ctx)
	if err != nil {
		return false, err
	}
	status := l.store.Member().Status()
	if len(status.Outgoing) > 0 {
		return false, nil // Raft leaves the joint configuration by itself
	}
	changed, err := l.updateMembers(ctx, &ms, status)
	if err != nil {
		return false, err
	}
	if changed {
		return false, nil
	}
	states := l.survey(ctx, &ms)
	members := l.candidatesOf(&ms, status, states)
	if to := betterLeader(members); to != 0 && time.Since(l.lastTransfer) >= transferInterval {
		l.lastTransfer = time.Now()
		l.log.Info("transferring the leadership", "to", ms.find(to).Name)
		return false, l.do(ctx, func(m *consensus.Member) error { m.TransferLeadership(uint64(to)); return nil })
	}
	p := planChange(members)
	keepVoters := slices.Equal(raftIDs(p.voters), slices.Sorted(slices.Values(status.Voters)))
	if keepVoters && len(p.remove) == 0 {
		l.proof = nil
		_, err := l.store.AnnounceVoters(ctx, l.term, nil)
		return ms.Formed && ms.staying() == len(ms.Members), err
	}
	// absent is the index of a leaving learner that is unreachable or has stopped, or -1. Such a
	// learner serves no clients, so it is removed without being drained.
	absent := slices.IndexFunc(p.remove, func(id ID) bool { return states[id].Error != "" })
	// Every change must wait for proveChunks, except the removal of an absent learner. Even that
	// removal must wait if only one member will remain: that member will hold the only copy of the
	// data, so it must check its disk first.
	if absent < 0 || ms.staying() == 1 {
		proven, err := l.proveChunks(ctx, p.voters, members, states)
		if err != nil {
			return false, err
		}
		if !proven {
			return false, nil
		}
	}
	if absent >= 0 {
		return false, l.do(ctx, func(m *consensus.Member) error { return m.Remove(uint64(p.remove[absent])) })
	}
	if !keepVoters {
		l.log.Info("changing the voters of the cluster", "voters", len(p.voters))
		return false, l.do(ctx, func(m *consensus.Member) error { return m.SetVoters(raftIDs(p.voters)) })
	}
	return false, l.drain(ctx, &ms, p.remove)
}

// do calls f on the Raft member. If the Raft term in which this leadership began has ended, do
// returns consensus.ErrNotLeader instead.
func (l *leadership) do(ctx context.Context, f func(*consensus.Member) error) error {
	r := l.store.Member()
	return r.Do(ctx, func(m *consensus.Member) error {
		if r.Status().Term != l.term {
			return consensus.ErrNotLeader
		}
		return f(m)
	})
}

// updateMembers makes at most one of the following changes, none of which affects the voters:
//
//   - It writes the first membership record, which lists only the bootstrap member.
//   - It marks the cluster as formed.
//   - It adds a new member to Raft's configuration as a learner.
//   - It deletes a leaving member from the membership record once Raft has removed that member.
func (l *leadership) updateMembers(ctx context.Context, ms *membership, status *consensus.Status) (changed bool, err error) {
	own := l.identity()
	if own.Bootstrap && len(ms.Members) == 0 {
		name := l.ownAddress(l.probeAll(ctx, l.seeds))
		if name == "" {
			return true, errUnknownAddress
		}
		return true, l.changeMembership(ctx, func(ms *membership) error {
			if len(ms.Members) > 0 {
				return errUnchanged
			}
			ms.Members = []member{{ID: own.Member, Name: name}}
			return nil
		})
	}
	// Mark the cluster as formed once all seeds have joined. An empty cluster also waits until the
	// new members are voters, so that even the first push is replicated. That takes only a moment.
	// A cluster that grew from a standalone registry does not wait for this, because it must keep
	// serving requests while the new members fetch its images.
	if !ms.Formed && len(l.missingSeeds()) == 0 && (l.hadImages.Load() || len(status.Voters) == voterCount(ms.staying())) {
		l.log.Info("the cluster has formed", "machines", ms.staying())
		return true, l.changeMembership(ctx, func(ms *membership) error { ms.Formed = true; return nil })
	}
	for _, m := range ms.Members {
		switch {
		case slices.Contains(status.Voters, uint64(m.ID)), slices.Contains(status.Learners, uint64(m.ID)):
		case !m.Leaving:
			l.log.Info("a machine joins the cluster as a learner", "name", m.Name)
			return true, l.do(ctx, func(r *consensus.Member) error { return r.AddLearner(uint64(m.ID)) })
		default:
			l.log.Info("a machine has left the cluster", "name", m.Name)
			return true, l.changeMembership(ctx, func(ms *membership) error {
				if now := ms.find(m.ID); now == nil || !now.Leaving { // the removal was cancelled
					return errUnchanged
				}
				ms.remove(m.ID)
				return nil
			})
		}
	}
	return false, nil
}

// candidatesOf returns the input for planChange: one candidate for each voter and learner in Raft's
// configuration.
func (l *leadership) candidatesOf(ms *membership, status *consensus.Status, states map[ID]*State) (members []candidate) {
	unusable := map[ID]time.Time{}
	for _, raftID := range slices.Concat(status.Voters, status.Learners) {
		id := ID(raftID)
		if states[id] == nil {
			states[id] = &State{ID: id, Error: "it is not in the membership"}
		}
		c := newCandidate(states[id], ms, status)
		if !c.usable {
			unusable[id] = cmp.Or(l.unusable[id], time.Now())
			c.failed = time.Since(unusable[id]) >= takeoverAfter
		}
		members = append(members, c)
	}
	l.unusable = unusable
	return members
}

// newCandidate describes a member, except for candidate.failed, which only the leader knows.
func newCandidate(s *State, ms *membership, status *consensus.Status) candidate {
	m := ms.find(s.ID)
	c := candidate{
		id: s.ID, voter: slices.Contains(status.Voters, uint64(s.ID)), leader: uint64(s.ID) == status.Leader, leaving: m == nil || m.Leaving,
		running: s.participates(), quorumRTT: time.Duration(s.QuorumRTT * float64(time.Second)),
	}
	c.usable = c.running && !s.Full && !s.diskFails() && (c.voter || s.Complete || s.ComparedIndex > 0)
	return c
}

// proveChunks checks that no chunk is lost by a change of the voters. It announces the future
// voters in the log. It then asks each usable member that is not leaving to compare its chunks with
// the other members, and to fetch the chunks that it lacks.
//
// proveChunks does not wait for these comparisons, so the leader calls it repeatedly, each time
// with newly collected states. It returns true once all of the asked members have finished a
// comparison since the announcement, and they include a majority of the future voters.
func (l *leadership) proveChunks(ctx context.Context, voters []ID, members []candidate, states map[ID]*State) (proven bool, err error) {
	leaving := idsOf(slices.DeleteFunc(slices.Clone(members), func(m candidate) bool { return !m.leaving }))
	if p := l.proof; p == nil || !slices.Equal(p.voters, voters) || slices.ContainsFunc(leaving, func(id ID) bool { return !slices.Contains(p.leaving, id) }) {
		l.proof = nil
		index, err := l.store.AnnounceVoters(ctx, l.term, raftIDs(voters))
		if err != nil {
			return false, err
		}
		l.proof = &chunkProof{voters: voters, leaving: leaving, index: index, requested: map[ID]bool{}}
	}
	l.proof.leaving = leaving // forget cancelled removals, so that requesting one again starts a new proof
	var proofs []ID
	proven = true
	for _, m := range members {
		switch s := states[m.id]; {
		case m.leaving || !m.usable:
		case !l.proof.requested[m.id]:
			l.proof.requested[m.id] = l.store.RequestBackfill(ctx, uint64(m.id)) == nil
			proven = false
		// Check whether the member has compared its chunks since the announcement. ComparedIndex
		// shows this even if steady pushes keep the member from ever being in sync (Complete). That
		// state proves it too, because RequestBackfill clears it until a new comparison has
		// finished.
		case s.ComparedIndex >= l.proof.index || s.Complete:
			proofs = append(proofs, m.id)
		default:
			proven = false
		}
	}
	return proven && count(voters, func(id ID) bool { return slices.Contains(proofs, id) }) > len(voters)/2, nil
}

// drain makes the health check fail on each running learner that is leaving, and removes the
// learner after drainTime. The delay is needed because load balancers keep sending requests for a
// while, and the learner can serve them only as long as it is a member.
func (l *leadership) drain(ctx context.Context, ms *membership, leaving []ID) error {
	for _, id := range leaving {
		if !ms.find(id).Draining {
			delete(l.draining, id)
			return l.changeMembership(ctx, func(ms *membership) error {
				m := ms.find(id)
				if m == nil || !m.Leaving {
					return errUnchanged
				}
				m.Draining = true
				return nil
			})
		}
		l.draining[id] = cmp.Or(l.draining[id], time.Now())
		if time.Since(l.draining[id]) >= l.cfg.drainTime {
			return l.do(ctx, func(m *consensus.Member) error { return m.Remove(uint64(id)) })
		}
	}
	return nil
}

// resign transfers the leadership before a shutdown, so that clients do not have to wait for an
// election timeout.
func (c *Cluster) resign() {
	m := c.store.Member()
	ctx, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	for s := m.Status(); s.IsLeader && len(s.Voters) > 1 && m.Err() == nil && ctx.Err() == nil; s = m.Status() {
		to := s.Voters[rand.IntN(len(s.Voters))]
		if to == s.Leader || c.network.Err(to) != nil {
			_ = sleep.For(ctx, time.Millisecond)
			continue
		}
		// Ignore the error: the loop checks whether the transfer has worked.
		_ = m.Do(ctx, func(m *consensus.Member) error { m.TransferLeadership(to); return nil })
		_ = sleep.For(ctx, 100*time.Millisecond)
	}
}

func raftIDs(ids []ID) []uint64 {
	list := make([]uint64, len(ids))
	for i, id := range ids {
		list[i] = uint64(id)
	}
	return list
}
