package consensus

import (
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Every message carries a summary of its sender's log (the type summary). Members whose logs
// contradict each other drop each other's messages, so they share no entries, snapshots, votes, or
// quorums.
//
// A member that sees a conflict cannot tell which side is in the minority. Even a message from a
// leader proves nothing, because that leader may have been suspended while the rest of the group
// was rolled back. So neither side stops at first. A leader must first show that it keeps its
// quorum without the conflicting member. It then sets the verdict flag in its messages to that
// member, which tells the member to stop. A conflicting summary without that flag stops no member.
//
// These checks miss a rollback in which a leader resumes from a VM memory snapshot and continues
// its term, because the leader's epoch (history.go) does not change.

// verdictTicks is how long a leader must stay in office after it notices that another member's log
// contradicts its own. Only then does the leader set the verdict flag, which tells that member to
// stop. Staying in office that long proves that the leader has a quorum, because a leader without a
// quorum steps down within two election timeouts (CheckQuorum; thesis, section 6.2).
const verdictTicks = 2*electionTicks + 1

// conflictTicks is how long Status.Conflicts keeps listing a member after that member has stopped
// sending messages.
const conflictTicks = 5 * electionTicks

// msgSummary is the type of a message that carries nothing but a summary of its sender's log. It
// reuses a local message type, which Raft ignores when such a message comes from the network.
const msgSummary = pb.MsgUnreachable

// peer holds what this member knows about another member.
type peer struct {
	activeUntil int   // the tick until which the peer counts as recently active
	lastEpoch   epoch // the newest epoch in the peer's log, according to its last message

	comparedAt  int  // the tick at which the peer's log was last compared with this member's log
	contradicts bool // the last comparison showed that the two logs contradict each other
	objects     bool // the peer's last message said that the logs contradict (the objection flag)
	// disputeTerm and disputeSince are the term and the tick at which this member, as the leader,
	// learned that the peer's log conflicts with its own.
	disputeTerm  uint64
	disputeSince int
}

func (m *Member) peer(id uint64) *peer {
	p := m.peers[id]
	if p == nil {
		p = &peer{}
		m.peers[id] = p
	}
	return p
}

// summary returns the description of this member's log that is attached to outgoing messages.
func (m *Member) summary() summary {
	l := m.log
	s := summary{
		term: l.state.hard.GetTerm(), commit: l.committed(), last: l.last(),
		voters: uint64(len(l.applied.members.GetVoters())), epochs: l.history,
	}
	if m.IsLeader() && l.history.last().term == m.raft.BasicStatus().GetTerm() {
		s.flags = fromLeader
	}
	return s
}

// attachSummaries adds a summary of this member's log to each message that originates at this
// member.
func (m *Member) attachSummaries(messages []*pb.Message) {
	if len(messages) == 0 {
		return
	}
	own := m.summary()
	for _, msg := range messages {
		if msg.GetFrom() != m.id {
			continue // A forwarded message keeps the log summary of its original sender.
		}
		s, p := own, m.peer(msg.GetTo())
		if n := len(s.epochs); n > 1 && msg.GetType() != msgSummary && p.lastEpoch == s.epochs.last() {
			s.flags, s.epochs = s.flags|abridged, s.epochs[n-1:]
		}
		if p.contradicts {
			s.flags |= objection
		}
		if s.has(fromLeader) && p.disputeTerm == s.term && m.ticks-p.disputeSince >= verdictTicks {
			s.flags |= verdict
		}
		s.attachTo(msg)
	}
}

// admit checks an incoming message against this member's log, and reports whether the message may
// be passed to Raft. An error stops the member.
func (m *Member) admit(msg *pb.Message) (bool, error) {
	theirs, ok := summaryOf(msg)
	if !ok {
		return false, nil
	}
	agree, err := m.compare(msg, m.peer(msg.GetFrom()), &theirs)
	if err != nil {
		return false, err
	}
	if !agree {
		return false, nil
	}
	if msg.GetTerm() < m.raft.BasicStatus().GetTerm() {
		// The message has an old term. Raft rejects it, and tells the sender the current term.
		return true, nil
	}
	switch msg.GetType() {
	case pb.MsgHeartbeat:
		// A leader's heartbeat never has a commit index above the last entry that the recipient has
		// acknowledged. So if this member lacks the entry at that index, or has an entry of another
		// epoch there, it has lost acknowledged entries.
		if c := msg.GetCommit(); c > m.log.last() || m.log.history.at(c).differs(theirs.epochs.at(c)) {
			return false, m.loseEntries()
		}
	case pb.MsgApp:
		if index := m.replacesCommitted(msg); index != 0 {
			return false, m.diverge(fmt.Sprintf("the leader has a different entry at the committed index %d", index))
		}
	case pb.MsgAppResp:
		// Drop an acknowledgement of entries beyond the end of this member's log. A diverged
		// follower can send one if the epochs do not reveal the divergence. It then acknowledges
		// everything up to its own commit index.
		return msg.GetReject() || msg.GetIndex() <= m.log.last() || msg.GetTerm() > m.log.state.hard.GetTerm(), nil
	}
	return true, nil
}

// compare checks theirs, the summary of the sender's log, against this member's log. It reports
// whether the two agree. If they do not, it replies with a summary of this member's log.
//
// An abridged summary contains only the sender's newest epoch. compare completes such a summary in
// place, with the older epochs from this member's history.
func (m *Member) compare(msg *pb.Message, p *peer, theirs *summary) (agree bool, err error) {
	own := m.summary()
	p.lastEpoch = theirs.epochs.last()
	reply := func() {
		if msg.GetType() != msgSummary {
			m.work.Send = append(m.work.Send, &pb.Message{Type: msgSummary.Enum(), From: new(m.id), To: msg.From})
		}
	}
	if theirs.has(abridged) {
		theirs.epochs = own.epochs.upTo(p.lastEpoch.first)
		if theirs.epochs.last() != p.lastEpoch {
			// The sender has sent only its newest epoch, and this member's log lacks that epoch, so
			// the logs cannot be compared. The reply makes the sender include its whole history in
			// its next message.
			reply()
			return false, nil
		}
	}

	p.comparedAt = m.ticks
	p.contradicts, p.objects = own.contradicts(theirs) || m.contradictsHorizon(theirs), theirs.has(objection)
	switch {
	case !p.contradicts && !p.objects:
		p.disputeTerm = 0
	case own.has(fromLeader) && p.disputeTerm != own.term:
		p.disputeTerm, p.disputeSince = own.term, m.ticks
	}
	if !p.contradicts {
		return msg.GetType() != msgSummary, nil
	}
	// The verdict flag tells this member to stop, but it cannot always be trusted. Members that
	// were rolled back to an earlier Raft configuration can form a quorum of their own, and then
	// both sides send the flag. So stop only if the sender's configuration has more voters. In a
	// tie, stop only if this member has no leader.
	if theirs.has(verdict) && (theirs.voters > own.voters || theirs.voters == own.voters && !m.hasLeader()) {
		return false, m.diverge(fmt.Sprintf("its log, committed up to entry %d, contradicts the log of the leader of term %d", own.commit, theirs.term))
	}
	reply()
	return false, nil
}

// contradictsHorizon reports whether this member's records contain changes that the given leader's
// log lacks. Comparing the two logs could miss such changes, because a snapshot can bring the
// records ahead of this member's own log. The type horizon records how far ahead they are.
func (m *Member) contradictsHorizon(leader *summary) bool {
	h := m.log.horizon
	return h.index > m.log.committed() && leader.leads(m.log.state.hard.GetTerm()) && leader.epochs.at(min(h.index, leader.last)).differs(h.epoch)
}

// checkOwnLeadership stops this member if it has become the leader although its log lacks committed
// entries. The member can notice this if it has already received the changes of those entries in a
// snapshot. Raft elects such a leader only after the voters have lost the entries in a disk
// rollback.
func (m *Member) checkOwnLeadership() error {
	if own := m.summary(); m.contradictsHorizon(&own) {
		return m.diverge(fmt.Sprintf("it has records up to entry %d from a snapshot, and the cluster has lost those entries", m.log.horizon.index))
	}
	return nil
}

// replacesCommitted returns the index of a committed entry that a MsgApp contradicts, or 0 if there
// is none. It compares only indexes and terms, so it also works for entries whose epochs are
// unknown. For the same reason, it misses a contradiction between two entries with the same term,
// which a disk rollback can produce.
func (m *Member) replacesCommitted(msg *pb.Message) uint64 {
	index := msg.GetIndex()
	term := msg.GetLogTerm()
	entries := msg.GetEntries()
	for index <= m.log.committed() {
		if own, err := m.log.Term(index); err == nil && own != term {
			return index
		}
		if len(entries) == 0 {
			break
		}
		index = entries[0].GetIndex()
		term = entries[0].GetTerm()
		entries = entries[1:]
	}
	return 0
}

// hasLeader reports whether this member is the leader or has heard from one within the last
// election timeout.
func (m *Member) hasLeader() bool {
	return m.raft.BasicStatus().Lead != 0 && m.ticks-m.leaderContact <= electionTicks
}

// conflicts returns the IDs of the members that have recently contradicted this member's log, in
// ascending order.
func (m *Member) conflicts() (ids []uint64) {
	for id, p := range m.peers {
		if (p.contradicts || p.objects) && m.ticks-p.comparedAt <= conflictTicks {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// mark stores a divergence mark: a record under divergedKey that keeps this member stopped across
// restarts. The record contains the member's ID, so it has no effect once the data directory has
// been given a new ID.
func (m *Member) mark(reason string) error {
	sync, err := m.log.records.Put(divergedKey, Record{Index: 1, Data: append(appendNumbers(nil, m.id), reason...)})
	if err == nil {
		m.divergenceSync = sync
	}
	return err
}

// diverge marks this member as diverged, and returns the error with which the member stops.
func (m *Member) diverge(reason string) error {
	if err := m.mark(reason); err != nil {
		reason += " (this could not be stored: " + err.Error() + ")"
	}
	return fmt.Errorf("%w: %s", ErrDiverged, reason)
}

// storedDivergence returns the error that Member.mark has stored for the member with the given ID.
// It returns nil if there is no such error.
func storedDivergence(mark Record, id uint64) error {
	var marked uint64
	reason, err := parseNumbers(mark.Data, &marked)
	switch {
	case err == nil && marked == id && string(reason) == lostEntriesReason:
		return ErrLostEntries
	case err == nil && marked == id:
		return fmt.Errorf("%w: %s", ErrDiverged, reason)
	}
	return nil
}
