package cluster

import "slices"

// AwaitsPromotion reports whether this member is about to become a voter, so that the cluster does
// not yet tolerate as many failures as it will. The result is false for a spare learner.
//
// The member runs the leader's planChange on its own view. It sends no request, and therefore works
// under a leader of any version.
func (c *Cluster) AwaitsPromotion() bool {
	self := c.Self()
	status := c.store.Member().Status()
	if slices.Contains(status.Voters, uint64(self.ID)) {
		// A joint configuration still needs a majority of the previous voters.
		return len(status.Outgoing) > 0 && !slices.Contains(status.Outgoing, uint64(self.ID))
	}
	ms := c.membership()
	voters := count(ms.Members, func(m member) bool { return !m.Leaving && slices.Contains(status.Voters, uint64(m.ID)) })
	if self.Leaving || voters >= voterCount(ms.staying()) {
		return false
	}
	watched := c.Watched()
	if watched == nil || watched.find(self.ID) == nil || watched.CheckSelf() != nil {
		return true // A voter is missing, and this member has only just joined.
	}
	var members []candidate
	for _, raftID := range slices.Concat(status.Voters, status.Learners) {
		state := watched.find(ID(raftID))
		switch {
		case ID(raftID) == self.ID:
			state = &self
		case state == nil:
			state = &State{ID: ID(raftID), Error: "it has not been queried yet"}
		}
		members = append(members, newCandidate(state, &ms, status))
	}
	return slices.Contains(planChange(members).voters, self.ID)
}
