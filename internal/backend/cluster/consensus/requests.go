package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Messages get lost, and leaders too. A member therefore repeats what it has asked the leader for,
// and nevertheless makes no change twice.
//
// A proposal names the term in which it is made, and only the leader of that term takes it, once.
// After a member has applied an entry of a later term, what it has not applied of the earlier one
// will never be: then it makes the proposal in the new term.

// proposal is an entry that is not applied yet.
type proposal struct {
	id   uint64
	data []byte
	term uint64 // in which it was made; 0: not yet
}

// read is a question whether the records are up to date.
type read struct {
	id    uint64
	round uint64 // with which it is asked; 0: not yet
	index uint64 // from which on they are; 0: not known yet
}

const (
	// repeatTicks is how long a member waits for the leader before it asks again.
	repeatTicks = 10
	// takenTicks is how long a leader knows at least which proposals it has taken.
	takenTicks = 600
)

// requests are what a member wants from the leader, and what a leader has taken.
type requests struct {
	proposals []*proposal
	reads     []*read
	round     uint64 // of the last question
	asked     bool   // it is not answered yet
	changing  bool   // the members are about to change

	term       uint64              // in which these proposals were taken
	taken, old map[uint64]struct{} // lately, and before
	rotated    int                 // the tick at which taken last became old
	oldEnd     uint64              // no proposal in old has a higher log index
	forgotten  uint64              // no expired proposal has a higher log index
}

// Propose makes changes of different records, in one step unless a member crashes. The id must be
// unique; a Result or Work.Lost will have it. After an error, nothing will happen.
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
	m.do(func() error { return m.send(p) })
	return nil
}

// ReadIndex asks when the records contain all that was acknowledged before. Work.Reads has the answer.
func (m *Member) ReadIndex(id uint64) { m.requests.reads = append(m.requests.reads, &read{id: id}) }

// Cancel ends the wait for a proposal or a read. What was proposed may still happen.
func (m *Member) Cancel(id uint64) {
	r := &m.requests
	r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p.id == id })
	r.reads = slices.DeleteFunc(r.reads, func(r *read) bool { return r.id == id })
}

// send sends a proposal to the leader, if that can do no harm.
func (m *Member) send(p *proposal) error {
	s := m.raft.BasicStatus()
	if p.term == 0 || p.term < m.log.applied.term {
		p.term = s.GetTerm()
	}
	switch {
	case p.term != s.GetTerm() || s.Lead == raft.None:
		return nil // later
	case s.Lead == m.id && !m.requests.remembers(p.term, m.log.applied.index):
		return nil // later
	case s.Lead == m.id:
		return m.take(p.term, p.data)
	}
	m.work.Send = append(m.work.Send, &pb.Message{
		Type: pb.MsgProp.Enum(), From: new(m.id), To: new(s.Lead), Term: new(p.term), Index: new(m.log.applied.index),
		Entries: []*pb.Entry{{Data: p.data}},
	})
	return nil
}

// take appends a proposal to the log, unless it was made for another leader or has been taken.
func (m *Member) take(term uint64, data []byte) error {
	s, r := m.raft.BasicStatus(), &m.requests
	if s.RaftState != raft.StateLeader || s.GetTerm() != term || m.log.last()-m.log.applied.index > m.log.places/2 {
		return nil
	}
	// Nothing follows a change of the members until that is applied. Otherwise, one that does not know
	// yet of its vote could have more entries than a leader that loses its last ones in a crash: then
	// neither could lead.
	if r.changing || m.log.change > m.log.applied.index || m.log.applied.term != term {
		return nil
	}
	if r.term != term {
		r.term, r.taken, r.old = term, map[uint64]struct{}{}, nil
		r.oldEnd, r.forgotten = 0, 0
	}
	id, _, err := decode(data)
	if err != nil || len(data) > MaxEntrySize {
		return nil // The entry would stop every member that cannot apply or receive it.
	}
	_, now := r.taken[id]
	if _, before := r.old[id]; now || before {
		return nil
	}
	if err = m.raft.Propose(data); err == nil {
		r.taken[id] = struct{}{}
	}
	return ignore(err)
}

// expire bounds the leader's memory of accepted proposals. Last is the index of the last entry in the log.
func (r *requests) expire(tick int, last uint64) {
	if tick-r.rotated < takenTicks {
		return
	}
	r.rotated = tick
	r.taken, r.old = map[uint64]struct{}{}, r.taken
	r.oldEnd, r.forgotten = last, r.oldEnd
}

// remembers reports whether the leader of a term would recognize a duplicate from a member that has applied the log
// up to an index. A member does not repeat a proposal that it has applied, so only later entries matter.
func (r *requests) remembers(term, applied uint64) bool {
	return r.term != term || applied >= r.forgotten
}

// tick repeats what may have got lost, now and then.
func (m *Member) tick() error {
	if m.ticks%repeatTicks != 0 {
		return nil
	}
	return m.repeat()
}

// repeat asks the leader again for everything. A new one is asked at once.
func (m *Member) repeat() error {
	r := &m.requests
	r.asked = false
	for _, read := range r.reads {
		if read.index == 0 {
			read.round = 0
		}
	}
	for _, p := range r.proposals {
		if err := m.send(p); err != nil {
			return err
		}
	}
	return nil
}

// ask asks for all reads together, one question at a time.
func (m *Member) ask() {
	r := &m.requests
	if r.asked || !slices.ContainsFunc(r.reads, func(r *read) bool { return r.round == 0 }) {
		return
	}
	if !m.knowsCommitted() {
		return
	}
	r.round++
	r.asked = true
	for _, read := range r.reads {
		if read.round == 0 {
			read.round = r.round
		}
	}
	m.raft.ReadIndex(binary.LittleEndian.AppendUint64(nil, r.round))
}

// knowsCommitted returns false at a new leader, which does not know yet what is committed. As the only
// voter, raft would answer nevertheless.
func (m *Member) knowsCommitted() bool {
	return !m.IsLeader() || m.log.applied.term == m.raft.BasicStatus().GetTerm()
}

// answered notes the answer to a question.
func (r *requests) answered(s raft.ReadState) {
	if len(s.RequestCtx) != 8 {
		return
	}
	round := binary.LittleEndian.Uint64(s.RequestCtx)
	if round > r.round {
		return // The request was sent before this member restarted.
	}
	if round == r.round {
		r.asked = false
	}
	for _, read := range r.reads {
		if read.round != 0 && read.round <= round && read.index == 0 {
			read.index = max(s.Index, 1)
		}
	}
}

// applied ends the wait for a proposal.
func (r *requests) applied(id uint64) bool {
	n := len(r.proposals)
	r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p.id == id })
	return len(r.proposals) < n
}

// upToDate returns the reads that can be answered once this index is applied.
func (r *requests) upToDate(index uint64) (ids []uint64) {
	r.reads = slices.DeleteFunc(r.reads, func(read *read) bool {
		done := read.index != 0 && read.index <= index
		if done {
			ids = append(ids, read.id)
		}
		return done
	})
	return ids
}

// ignore drops errors that mean that a message has come too late, or makes no sense.
func ignore(err error) error {
	if errors.Is(err, raft.ErrProposalDropped) || errors.Is(err, raft.ErrStepPeerNotFound) || errors.Is(err, raft.ErrStepLocalMsg) {
		return nil
	}
	return err
}
