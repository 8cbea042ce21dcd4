package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A member retries its proposals and reads, because messages can be lost and leaders can fail. Each
// proposal must nevertheless be applied at most once (compare client sessions; thesis, section
// 6.3).
//
// Each proposal carries a term. Only the leader of that term accepts the proposal, and it does so
// at most once. If the proposer applies an entry of a later term without having seen its proposal,
// the proposal can never be committed, so the proposer repeats it in the new term.
//
// Reads use ReadIndex (thesis, section 6.4). All waiting reads share one request, which is called a
// round.

// proposal is an entry that this member has proposed and not yet applied.
type proposal struct {
	id   uint64
	data []byte
	term uint64 // the term in which the proposal was sent; 0 before the first attempt
}

// read is a linearizable read that is waiting.
type read struct {
	id    uint64
	round uint64 // the ReadIndex round that covers this read; 0 if none has been sent
	index uint64 // the read index; 0 until the leader has responded
}

const (
	// retryTicks is the interval at which a member repeats unanswered requests.
	retryTicks = 10
	// dedupTicks is the minimum time for which a leader remembers the ID of an accepted proposal.
	dedupTicks = 600
)

// requests contains a member's pending proposals and reads. On the leader, it also contains the IDs
// of accepted proposals.
type requests struct {
	proposals []*proposal
	reads     []*read
	round     uint64 // number of the latest ReadIndex round that was sent
	inFlight  bool   // whether the latest round is still unanswered
	changing  bool   // whether a membership change has been proposed and is not yet in the log

	// To detect duplicates, the leader keeps the IDs of accepted proposals in two generations. New
	// IDs go into r.accepted. Every dedupTicks, r.old is discarded and r.accepted takes its place.
	term          uint64 // the Raft term in which the proposals in r.accepted and r.old were accepted
	accepted, old map[uint64]struct{}
	rotated       int    // the latest tick at which r.accepted became r.old
	oldEnd        uint64 // upper bound for the log indexes of the proposals in r.old
	expiredEnd    uint64 // the leader has forgotten the IDs of the proposals up to this log index
	uncommitted   int64  // bytes of the accepted proposals that are not applied yet
}

// Propose proposes changes as one log entry. No two changes may affect the same record. The ID must
// be unique, and appears later in Work.Results or Work.Lost. If Propose returns an error, none of
// the changes is made.
func (m *Member) Propose(id uint64, changes ...Change) error {
	b, err := encode(id, changes)
	if err != nil {
		return err
	}
	if m.failed != nil {
		return m.failed
	}
	p := &proposal{id: id, data: b}
	m.requests.proposals = append(m.requests.proposals, p)
	m.do(func() error { return m.forward(p) })
	return nil
}

// ReadIndex starts a linearizable read. The ID appears in Work.Reads when the local records include
// every change that was acknowledged before the call.
func (m *Member) ReadIndex(id uint64) { m.requests.reads = append(m.requests.reads, &read{id: id}) }

// Cancel stops tracking a proposal or a read. A proposal may still be applied.
func (m *Member) Cancel(id uint64) {
	r := &m.requests
	r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p.id == id })
	r.reads = slices.DeleteFunc(r.reads, func(r *read) bool { return r.id == id })
}

// forward sends a proposal to the leader, unless sending it now could cause it to be applied twice.
func (m *Member) forward(p *proposal) error {
	s := m.raft.BasicStatus()
	if p.term == 0 || p.term < m.log.applied.term {
		p.term = s.GetTerm()
	}
	switch {
	case p.term != s.GetTerm() || s.Lead == raft.None:
		return nil // Member.retry sends the proposal later.
	case s.Lead == m.id && !m.requests.detectsDuplicate(p.term, m.log.applied.index):
		return nil // Member.retry sends the proposal later.
	case s.Lead == m.id:
		return m.accept(p.term, p.data)
	}
	m.work.Send = append(m.work.Send, &pb.Message{
		Type: pb.MsgProp.Enum(), From: new(m.id), To: new(s.Lead), Term: new(p.term), Index: new(m.log.applied.index),
		Entries: []*pb.Entry{{Data: p.data}},
	})
	return nil
}

// accept appends a proposal to the leader's log. It drops duplicates, proposals for another term,
// and proposals that cannot be appended yet. The sender of a dropped proposal retries.
func (m *Member) accept(term uint64, data []byte) error {
	s, r := m.raft.BasicStatus(), &m.requests
	if s.RaftState != raft.StateLeader || s.GetTerm() != term || m.log.last()-m.log.applied.index > m.log.capacity/2 {
		return nil
	}
	// Accept no proposal until a pending membership change has been applied. Otherwise an election
	// could deadlock:
	//
	//  1. The leader A promotes the learner B, and sends B more entries before B can learn that the
	//     promotion is committed.
	//  2. A crashes, and loses those later entries.
	//  3. A needs B's vote, but B refuses because its own log is longer.
	//  4. B does not campaign either, because it still considers itself a learner.
	if r.changing || m.log.lastChange > m.log.applied.index || m.log.applied.term != term {
		return nil
	}
	if r.term != term {
		r.term = term
		r.accepted = map[uint64]struct{}{}
		r.old = nil
		r.oldEnd = 0
		r.expiredEnd = 0
		r.uncommitted = 0
	}
	// Limit the uncommitted bytes here, because Raft's MaxUncommittedEntriesSize could starve an
	// entry that is larger than the limit. Raft admits such an entry only when nothing else is
	// uncommitted, which may never happen under steady writes.
	if r.uncommitted >= maxUncommitted {
		return nil
	}
	id, _, err := decode(data)
	if err != nil || len(data) > MaxEntrySize {
		return nil // Drop the entry, because it would stop every member that cannot apply or receive it.
	}
	_, now := r.accepted[id]
	if _, before := r.old[id]; now || before {
		return nil
	}
	if err = m.raft.Propose(data); err == nil {
		r.accepted[id] = struct{}{}
		r.uncommitted += int64(len(data))
	}
	return ignoreBenign(err)
}

// expire drops the IDs of old accepted proposals, to bound the leader's memory use. last is the
// index of the last entry in the log.
func (r *requests) expire(tick int, last uint64) {
	if tick-r.rotated < dedupTicks {
		return
	}
	r.rotated = tick
	r.accepted, r.old = map[uint64]struct{}{}, r.accepted
	r.oldEnd, r.expiredEnd = last, r.oldEnd
}

// detectsDuplicate reports whether this leader can still tell if a proposal is a duplicate, given
// the proposal's term and the proposer's applied index.
//
// The leader has forgotten the proposal IDs up to the log index r.expiredEnd. That is harmless if
// the proposer has applied the log that far, because it never repeats an applied proposal.
func (r *requests) detectsDuplicate(term, applied uint64) bool {
	return r.term != term || applied >= r.expiredEnd
}

// retryPeriodically calls retry once every retryTicks.
func (m *Member) retryPeriodically() error {
	if m.ticks%retryTicks != 0 {
		return nil
	}
	return m.retry()
}

// retry repeats all unanswered proposals and reads.
func (m *Member) retry() error {
	r := &m.requests
	r.inFlight = false
	for _, read := range r.reads {
		if read.index == 0 {
			read.round = 0
		}
	}
	for _, p := range r.proposals {
		if err := m.forward(p); err != nil {
			return err
		}
	}
	return nil
}

// requestReadIndex sends one ReadIndex request, called a round, for all reads that no earlier round
// covers. Only one round is in flight at a time.
func (m *Member) requestReadIndex() {
	r := &m.requests
	if r.inFlight || !slices.ContainsFunc(r.reads, func(r *read) bool { return r.round == 0 }) {
		return
	}
	if !m.knowsCommitted() {
		return
	}
	r.round++
	r.inFlight = true
	for _, read := range r.reads {
		if read.round == 0 {
			read.round = r.round
		}
	}
	m.raft.ReadIndex(binary.LittleEndian.AppendUint64(nil, r.round))
}

// knowsCommitted reports whether this member's commit index is safe to use for reads. It returns
// false on a leader that has not yet applied an entry of its own term, because that leader's commit
// index may be too low. Raft makes the same check, but skips it for a single voter.
func (m *Member) knowsCommitted() bool {
	return !m.IsLeader() || m.log.applied.term == m.raft.BasicStatus().GetTerm()
}

// setReadIndex stores the read index from the leader's response in each read that the response
// covers.
func (r *requests) setReadIndex(s raft.ReadState) {
	if len(s.RequestCtx) != 8 {
		return
	}
	round := binary.LittleEndian.Uint64(s.RequestCtx)
	if round > r.round {
		// Ignore the response, because its request was sent before this member restarted.
		return
	}
	if round == r.round {
		r.inFlight = false
	}
	for _, read := range r.reads {
		if read.round != 0 && read.round <= round && read.index == 0 {
			read.index = max(s.Index, 1)
		}
	}
}

// finishProposal stops tracking an applied proposal, and reports whether this member had proposed
// it.
func (r *requests) finishProposal(id uint64) bool {
	n := len(r.proposals)
	r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p.id == id })
	return len(r.proposals) < n
}

// finishReads removes and returns the reads that can be served at an applied index.
func (r *requests) finishReads(index uint64) (ids []uint64) {
	r.reads = slices.DeleteFunc(r.reads, func(read *read) bool {
		done := read.index != 0 && read.index <= index
		if done {
			ids = append(ids, read.id)
		}
		return done
	})
	return ids
}

// ignoreBenign drops the errors with which Raft rejects a late or misdirected message.
func ignoreBenign(err error) error {
	if errors.Is(err, raft.ErrProposalDropped) || errors.Is(err, raft.ErrStepPeerNotFound) || errors.Is(err, raft.ErrStepLocalMsg) {
		return nil
	}
	return err
}
