package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Status is one member's view of the whole cluster.
type Status struct {
	Cluster  ID      `json:"cluster"`
	Formed   bool    `json:"formed"`
	Machines []State `json:"machines"`
	// Self is the ID of the member that collected this status.
	Self ID `json:"self,omitempty"`
	// Removed and Clone say why the other members refuse the member that collected this status: it
	// has been removed from the cluster, or it is a clone of a running member.
	Removed bool `json:"removed,omitempty"`
	Clone   bool `json:"clone,omitempty"`
	// The command "cluster recover" creates a new cluster from one member of an old cluster. These
	// lists name the running machines on the other side of such a split. If any list is not empty,
	// two separate registries are running under one name.
	//
	// Predecessors are in the old cluster from which this cluster was created. Successors are in a
	// new cluster that was created from this cluster. Siblings are in another cluster that was
	// created from the same old cluster.
	Predecessors []string `json:"predecessors,omitempty"`
	Successors   []string `json:"successors,omitempty"`
	Siblings     []string `json:"siblings,omitempty"`
	// MayFail is the number of further failures that the cluster tolerates. It is negative without
	// a quorum.
	MayFail int `json:"mayFail"`
	// Next is what the operator should do next.
	Next Step `json:"next"`
	// Evicts reports whether the registry frees its disks by leaving blobs only in its bucket.
	Evicts bool `json:"evicts,omitempty"`
	// EvictedBytes is the approximate size of the blobs that are only in the registry's bucket.
	EvictedBytes int64 `json:"evictedBytes,omitempty"`
}

// ReportEviction sets the function that provides Status.Evicts and Status.EvictedBytes. The
// function must not block.
func (c *Cluster) ReportEviction(source func() (evicts bool, bytes int64)) { c.eviction.Store(&source) }

// Status asks all members for their state.
func (c *Cluster) Status(ctx context.Context) Status {
	ms, own := c.membership(), c.identity()
	s := Status{Cluster: own.Cluster, Self: cmp.Or(own.Replaces, own.Member), Formed: ms.Formed}
	if source := c.eviction.Load(); source != nil {
		s.Evicts, s.EvictedBytes = (*source)()
	}
	for _, state := range c.survey(ctx, &ms) {
		s.Machines = append(s.Machines, *state)
	}
	if len(s.Machines) == 0 {
		s.Machines = []State{c.Self()}
	}
	c.mu.Lock()
	s.Predecessors = c.found.predecessors
	s.Successors = c.found.successors
	s.Siblings = c.found.siblings
	c.mu.Unlock()
	status := c.store.Member().Status()
	raft := configuration{status.Voters, status.Outgoing}
	if leader := s.leaderAhead(); leader != nil && len(leader.raft.Voters) > 0 {
		raft = leader.raft
	}
	s.evaluate(raft.Voters, raft.Outgoing)
	return s
}

// leaderAhead returns the leader's state if the member s.Self is still catching up with the leader
// (State.Behind), and otherwise nil. Callers then turn to the leader, because a member that is
// catching up may not know the current voters, and cannot change the membership.
func (s *Status) leaderAhead() *State {
	i := slices.IndexFunc(s.Machines, func(m State) bool { return m.Leads && m.participates() })
	if self := s.find(s.Self); i < 0 || self == nil || !self.Behind {
		return nil
	}
	return &s.Machines[i]
}

// evaluate computes the derived fields of the status, such as MayFail, Next, and each member's role
// and lag, from the states that the members have reported. voters and outgoing are the new and the
// old voters of Raft's configuration; outgoing is empty unless the voters are changing.
func (s *Status) evaluate(voters, outgoing []uint64) {
	slices.SortFunc(s.Machines, func(a, b State) int { return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	var missed []ID
	var newest uint64
	for _, m := range s.Machines {
		missed = append(missed, m.Missed...)
		if m.participates() {
			newest = max(newest, m.Applied)
		}
		s.Removed = s.Removed || strings.HasPrefix(m.Error, removedReason)
		s.Clone = s.Clone || m.Error == errClone.Error()
	}
	if self := s.find(s.Self); self != nil && self.participates() && s.hasOtherParticipant() {
		// This member takes part in a quorum, so the cluster accepts it. Any peer that has refused
		// this member as removed or as a clone must be outside that quorum, so ignore its refusal.
		s.Removed, s.Clone = false, false
	}
	for i := range s.Machines {
		m := &s.Machines[i]
		m.Votes = slices.Contains(voters, uint64(m.ID))
		m.Removed = s.Removed && m.ID == s.Self
		m.setRole()
		if m.Error == "" {
			m.Lag = newest - min(newest, m.Applied)
		}
		if m.Complete && (slices.Contains(missed, m.ID) || s.disagreesWithLeader(m)) {
			m.Complete, m.Done = false, 0
		}
		for _, id := range m.Unreachable {
			if other := s.find(id); other != nil && other.participates() && slices.Contains(voters, uint64(id)) {
				m.CannotReach = append(m.CannotReach, other.Name)
			}
		}
	}
	compareSettings(s.Machines)
	s.MayFail = s.tolerance(voters)
	if len(outgoing) > 0 {
		s.MayFail = min(s.MayFail, s.tolerance(outgoing))
	}
	s.Next = s.nextStep()
}

// hasOtherParticipant reports whether a member other than s.Self has accepted the status request,
// and takes part in Raft.
func (s *Status) hasOtherParticipant() bool {
	return slices.ContainsFunc(s.Machines, func(m State) bool { return m.ID != s.Self && m.participates() })
}

// tolerance returns how many more of the voters can fail, in the worst case, before the quorum is
// lost. It counts only on reliable voters (State.isReliable), because these all reach each other
// and can therefore elect a leader. The result is negative only if the running voters, reliable or
// not, are already fewer than a quorum.
func (s *Status) tolerance(voters []uint64) int {
	running, reliable := 0, 0
	for _, m := range s.Machines {
		if slices.Contains(voters, uint64(m.ID)) && m.participates() {
			running++
			if m.isReliable() {
				reliable++
			}
		}
	}
	quorum := len(voters)/2 + 1
	return min(running-quorum, max(reliable-quorum, 0))
}

// disagreesWithLeader reports whether a member's records differ from the leader's records, and no
// majority has decided which of the two is right. Callers then blame the member rather than the
// leader, because the remedy is a rejoin, which copies the leader's records.
func (s *Status) disagreesWithLeader(m *State) bool {
	return slices.ContainsFunc(s.Machines, func(leader State) bool { return leader.Leads && m.disagreesWith(leader.Name) })
}

// CheckSelf returns an error if the member that collected the status does not take part in its
// cluster. The error tells the operator what to do next.
func (s *Status) CheckSelf() error {
	self := s.find(s.Self)
	if self == nil || self.participates() {
		return nil
	}
	return fmt.Errorf("this machine does not take part in its cluster (%s). %s", self.condition(), s.Advice())
}

// IsSplit reports whether "cluster recover" has left two clusters running at once: a recovered
// cluster and the original cluster, or two clusters that were recovered from the same original.
func (s *Status) IsSplit() bool { return len(s.Predecessors)+len(s.Successors)+len(s.Siblings) > 0 }

// find returns the state of a member, or nil.
func (s *Status) find(id ID) *State {
	if i := slices.IndexFunc(s.Machines, func(m State) bool { return m.ID == id }); i >= 0 {
		return &s.Machines[i]
	}
	return nil
}

// names returns the names of the members for which match is true.
func (s *Status) names(match func(*State) bool) (names []string) {
	for i := range s.Machines {
		if match(&s.Machines[i]) {
			names = append(names, s.Machines[i].Name)
		}
	}
	return names
}

// lookup finds the member that an operator has named. name may be an address, a host name with or
// without its domain, or an ID. If several members have the same name, lookup picks the member for
// which prefer returns true.
func (s *Status) lookup(name string, prefer func(*State) bool) (*State, error) {
	var exact, partial []*State
	for i := range s.Machines {
		switch m := &s.Machines[i]; {
		case m.ID.String() == name, strings.EqualFold(m.Name, displayName(name)):
			exact = append(exact, m)
		case isNamed(m.Name, name):
			partial = append(partial, m)
		}
	}
	found := exact
	if len(found) == 0 {
		found = partial
	}
	if len(found) > 1 && !slices.ContainsFunc(found, func(m *State) bool { return m.Name != found[0].Name }) {
		if preferred := slices.DeleteFunc(slices.Clone(found), func(m *State) bool { return !prefer(m) }); len(preferred) > 0 {
			found = preferred
		}
	}
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("the cluster has no machine named %q; \"cluster status\" lists the machines", name)
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("%q matches several machines; give the full name, or the ID that \"cluster status --json\" shows", name)
}

// ErrNotYet is wrapped by an error of CheckStop if the member may become safe to stop later. Its
// text is part of a sentence, as in `"reg2" is not safe to stop: ...`.
var ErrNotYet = errors.New("not safe to stop")

// CheckStop returns nil if the cluster keeps its quorum and all images while the named member is
// stopped.
func (s *Status) CheckStop(name string) error {
	m, err := s.lookup(name, func(m *State) bool { return !m.Leaving })
	if err != nil {
		return err
	}
	if m.Votes && len(s.Machines) < 3 {
		return fmt.Errorf("%s is the only voter, so stopping it always interrupts the cluster; add machines until there are three", quote(m.Name))
	}
	voters := s.names(func(o *State) bool { return o.Votes })
	remaining := s.names(func(o *State) bool { return o.Votes && o != m && o.isReliable() })
	// While another member is being removed, m must keep running, because the removal may leave m
	// as the only voter. The exception is a broken m. The removal may be waiting for m to be
	// repaired, so the operator must be allowed to stop it.
	isBroken := !m.participates() || m.Full || m.diskFails()
	mayBeNeeded := !isBroken && len(s.names(func(o *State) bool { return o.Leaving && o != m })) > 0
	if !s.Formed || s.MayFail < 0 || len(remaining) <= len(voters)/2 || mayBeNeeded {
		return fmt.Errorf("%s is %w: %s", quote(m.Name), ErrNotYet, s.Advice())
	}
	return nil
}
