package consensus

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// Config says who a member is.
type Config struct {
	ID      uint64 // of the member, never used by another one; not 0
	Records Records
	// Voters are the first members of a new group. A member that joins a group has none. They are
	// ignored once Records belongs to a group.
	Voters []uint64
	// LogCapacity is the length of the log in entries; it never changes. A member that is further behind
	// gets a copy of the records. Default 8192.
	LogCapacity uint64
}

// Member is a member of a group. It is used by one goroutine at a time.
type Member struct {
	id            uint64
	log           *log
	raft          *raft.RawNode
	requests      requests
	work          Work
	failed        error
	syncing       int            // writes that wait for the disk
	ticks         int            // since Open
	heard         map[uint64]int // the tick of the last message from each peer
	leaderContact int            // the tick at which this member last was the leader, or heard from one
	// ahead is the highest index in the records that have come from another member.
	ahead atomic.Uint64
}

// Work is what a member asks for.
type Work struct {
	// Send are messages to other members. They may get lost. Those of type MsgSnap come after a copy
	// of the records, and ReportSnapshot must be called for each.
	Send []*pb.Message
	// Writes must be passed to Written in this order, each once Sync.Wait has returned nil.
	Writes []Write
	// Results are those of proposals of this member.
	Results []Result
	// Lost are proposals of this member with an unknown result. They may have been applied.
	Lost []uint64
	// Reads are questions of this member that can be answered from the records now.
	Reads []uint64
}

// Write is a change of the log that has to be synced.
type Write struct {
	Sync      Sync // nil: nothing has to be
	responses []*pb.Message
}

// Result is what became of a proposal.
type Result struct {
	ID       uint64
	Outcomes []Outcome // of its changes
}

const (
	electionTicks  = 10
	maxMessage     = 1 << 20  // bytes of entries, unless a single one is larger
	maxUncommitted = 16 << 20 // bytes
	maxInflight    = 256      // messages
	defaultPlaces  = 8192
)

// Open opens a member, and applies again what a crash may have undone.
func Open(cfg Config) (*Member, error) {
	l, err := openLog(cfg.Records, cmp.Or(cfg.LogCapacity, defaultPlaces), cfg.Voters)
	if err != nil {
		return nil, err
	}
	m := &Member{id: cfg.ID, log: l, heard: map[uint64]int{}}
	// An answer to a question from before the start must not be taken for another one.
	var random [8]byte
	_, _ = rand.Read(random[:]) // never fails
	m.requests.round = binary.LittleEndian.Uint64(random[:]) / 2
	err = m.guard(func() error {
		m.raft, err = raft.NewRawNode(&raft.Config{
			ID: cfg.ID, Storage: l, Applied: l.applied.index, AsyncStorageWrites: true,
			ElectionTick: electionTicks, HeartbeatTick: 1, CheckQuorum: true, PreVote: true,
			MaxSizePerMsg: maxMessage, MaxUncommittedEntriesSize: maxUncommitted, MaxInflightMsgs: maxInflight,
			StepDownOnRemoval: true, DisableProposalForwarding: true, Logger: logger{},
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	if slices.Equal(l.applied.members.GetVoters(), []uint64{cfg.ID}) {
		m.do(m.raft.Campaign) // nobody else could win
	}
	return m, nil
}

// Tick tells the member that a tenth of a second has passed, or whatever the group calls a tick.
func (m *Member) Tick() {
	m.do(func() error {
		m.ticks++
		if m.IsLeader() {
			m.leaderContact = m.ticks
		}
		m.raft.Tick()
		return m.tick()
	})
}

// Receive takes a message from another member.
func (m *Member) Receive(msg *pb.Message) {
	m.do(func() error {
		m.heard[msg.GetFrom()] = m.ticks
		switch msg.GetType() {
		case pb.MsgProp:
			if msg.Index != nil && !m.requests.remembers(msg.GetTerm(), msg.GetIndex()) {
				return nil // The sender repeats the proposal after it has caught up, unless it finds it in the log.
			}
			for _, e := range msg.GetEntries() {
				if err := m.take(msg.GetTerm(), e.GetData()); err != nil {
					return err
				}
			}
			return nil
		case pb.MsgReadIndex:
			if !m.knowsCommitted() {
				return nil // it is asked again
			}
		case pb.MsgHeartbeat:
			if msg.GetCommit() > m.log.last() && msg.GetTerm() >= m.raft.BasicStatus().GetTerm() {
				return ErrLostEntries // a leader sends no higher index than the member has acknowledged
			}
		case pb.MsgApp:
			room := m.log.state.applied.index + m.log.places
			if last := msg.GetIndex() + uint64(len(msg.GetEntries())); last > room && msg.GetIndex() <= room {
				msg = proto.CloneOf(msg) // the rest comes again
				msg.Entries = msg.GetEntries()[:room-msg.GetIndex()]
				if err := m.log.checkpoint(); err != nil {
					return err
				}
			}
		}
		err := ignore(m.raft.Step(msg))
		if m.raft.BasicStatus().Lead == msg.GetFrom() {
			m.leaderContact = m.ticks
		}
		return err
	})
}

// ReportSnapshot tells the member what became of the copy for another one that a MsgSnap has asked for.
func (m *Member) ReportSnapshot(to uint64, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	m.do(func() error { m.raft.ReportSnapshot(to, status); return nil })
}

// Written tells the member that a write is on stable storage.
func (m *Member) Written(w Write) {
	m.syncing--
	m.do(func() error { return m.respond(w.responses) })
}

// IsLeader reports whether the member believes that it is the leader.
func (m *Member) IsLeader() bool { return m.raft.BasicStatus().RaftState == raft.StateLeader }

// copied returns the index up to which nobody has to wait for copies. The others are as good as votes only if
// this member has the only one: then they have to keep up, as long as they answer.
func (m *Member) copied() uint64 {
	index := uint64(math.MaxUint64)
	if c := m.log.applied.members; len(c.GetVoters()) != 1 || len(c.GetLearners()) == 0 || !m.IsLeader() {
		return index
	}
	m.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if p.IsLearner && m.isActive(id) && p.State == tracker.StateReplicate {
			index = min(index, p.Match)
		}
	})
	return index
}

// Advance does what can be done without waiting, and returns what is left to others. After an error
// the member has stopped: its storage needs a repair. It takes part in nothing any more, so that the
// others elect a leader without it.
func (m *Member) Advance() (Work, error) {
	m.do(func() error {
		for m.ask(); m.raft.HasReady(); m.ask() {
			if err := m.handle(m.raft.Ready()); err != nil {
				return err
			}
		}
		m.requests.changing = false // the log knows it now
		m.requests.expire(m.ticks, m.log.last())
		return nil
	})
	w := m.work
	m.work = Work{}
	if m.failed != nil {
		return Work{}, m.failed
	}
	w.Reads = m.requests.upToDate(m.log.applied.index)
	return w, nil
}

func (m *Member) handle(rd raft.Ready) error {
	for _, r := range rd.ReadStates {
		m.requests.answered(r)
	}
	for _, msg := range rd.Messages {
		var err error
		switch msg.GetTo() {
		case raft.LocalAppendThread:
			err = m.write(msg)
		case raft.LocalApplyThread:
			err = m.apply(msg)
		default:
			m.work.Send = append(m.work.Send, msg)
		}
		if err != nil {
			return err
		}
	}
	if rd.SoftState != nil && rd.Lead != raft.None {
		return m.repeat()
	}
	return nil
}

// write persists the term, the vote, a snapshot position, new entries, and the commit index, in that order.
// A crash keeps a prefix of these writes, so the stored commit index never covers an entry that was about to be
// replaced.
func (m *Member) write(msg *pb.Message) (err error) {
	w := Write{responses: msg.GetResponses()}
	s := &m.log.state
	save := false
	if msg.Term != nil && (s.hard.GetTerm() != msg.GetTerm() || s.hard.GetVote() != msg.GetVote()) {
		s.hard = &pb.HardState{Term: msg.Term, Vote: msg.Vote, Commit: s.hard.Commit}
		save = true
	}
	if meta := msg.GetSnapshot().GetMetadata(); meta != nil {
		s.applied = positionOf(meta)
		m.log.reset()
		for _, p := range m.requests.proposals { // one may be among the entries that are skipped
			m.work.Lost = append(m.work.Lost, p.id)
		}
		m.requests.proposals = nil
		save = true
	}
	if save {
		if w.Sync, err = m.log.save(); err != nil {
			return err
		}
	}
	if entries := msg.GetEntries(); len(entries) > 0 {
		if w.Sync, err = m.log.append(entries, msg.GetCommit()); err != nil {
			return err
		}
	}
	if err := m.log.storeCommit(msg.GetCommit()); err != nil {
		return err
	}
	if w.Sync == nil && m.syncing == 0 { // nothing to sync, as when only the commit index has changed
		return m.respond(w.responses)
	}
	m.syncing++
	m.work.Writes = append(m.work.Writes, w)
	return nil
}

// apply applies committed entries.
func (m *Member) apply(msg *pb.Message) error {
	at := &m.log.applied
	again := false
	for _, e := range msg.GetEntries() {
		var change pb.ConfChangeI
		switch e.GetType() {
		case pb.EntryNormal:
			if len(e.GetData()) == 0 { // of a new leader
				break
			}
			id, changes, err := decode(e.GetData())
			if err != nil {
				return err
			}
			outcomes, err := apply(m.log.records, e.GetIndex(), changes)
			if err != nil {
				return err
			}
			if m.requests.applied(id) {
				m.work.Results = append(m.work.Results, Result{id, outcomes})
			}
		case pb.EntryConfChange:
			change = &pb.ConfChange{}
		case pb.EntryConfChangeV2:
			change = &pb.ConfChangeV2{}
		}
		if change != nil {
			if err := proto.Unmarshal(e.GetData(), change.(proto.Message)); err != nil {
				return err
			}
			at.members = m.raft.ApplyConfChange(change)
			again = true // proposals had to wait
		}
		// What was proposed in an earlier term and is not applied can be proposed again.
		again = again || at.term != e.GetTerm()
		at.index, at.term = e.GetIndex(), e.GetTerm()
	}
	if at.index-m.log.state.applied.index >= m.log.places/8 {
		if err := m.log.checkpoint(); err != nil {
			return err
		}
	}
	if again {
		if err := m.repeat(); err != nil {
			return err
		}
	}
	return m.respond(msg.GetResponses())
}

func (m *Member) respond(responses []*pb.Message) error {
	for _, r := range responses {
		if r.GetTo() != m.id {
			m.work.Send = append(m.work.Send, r)
		} else if err := ignore(m.raft.Step(r)); err != nil {
			return err
		}
	}
	return nil
}

// do calls f unless the member has stopped. It stops after an error.
func (m *Member) do(f func() error) {
	if m.failed == nil {
		m.failed = m.guard(f)
	}
}

// guard returns the error for which raft has panicked: it does so when its storage fails.
func (m *Member) guard(f func() error) (err error) {
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		if p, ok := r.(raftPanic); ok {
			err = p
		}
		if m.log.failure != nil {
			err = m.log.failure
		}
		if err == nil {
			panic(r)
		}
	}()
	return f()
}

type raftPanic string

func (p raftPanic) Error() string { return "raft: " + string(p) }

// logger turns the panics of raft into errors, and drops the rest.
type logger struct{}

func (logger) Debug(...any)              {}
func (logger) Debugf(string, ...any)     {}
func (logger) Error(...any)              {}
func (logger) Errorf(string, ...any)     {}
func (logger) Info(...any)               {}
func (logger) Infof(string, ...any)      {}
func (logger) Warning(...any)            {}
func (logger) Warningf(string, ...any)   {}
func (logger) Fatal(v ...any)            { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Fatalf(f string, v ...any) { panic(raftPanic(fmt.Sprintf(f, v...))) }
func (logger) Panic(v ...any)            { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Panicf(f string, v ...any) { panic(raftPanic(fmt.Sprintf(f, v...))) }
