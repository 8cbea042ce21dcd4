package consensus

import (
	"bytes"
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

// Config configures a member.
type Config struct {
	// ID identifies the member. It must not be 0, and must never have been used by another member.
	ID      uint64
	Records Records
	// Voters is the initial configuration of a new group. It is empty for a member that joins an
	// existing group, and ignored once Records holds a log.
	Voters []uint64
	// LogCapacity is the number of entries that the log holds; the default is 8192. The capacity
	// must never change. A member that lags by more entries than this gets a snapshot.
	LogCapacity uint64
}

// Member is one member of a Raft group. Only one goroutine may use it at a time.
type Member struct {
	id        uint64
	log       *log
	raft      *raft.RawNode
	requests  requests
	peers     map[uint64]*peer
	transfers map[uint64]*transfer // outgoing snapshots, by recipient
	received  transferPosition     // how many parts of the incoming snapshot have been installed
	random    func() uint64
	work      Work // output that accumulates until Advance returns it
	syncing   int  // number of writes that wait for the disk
	lastAck   ack  // the latest acknowledgement that was sent; see repeatsAck

	ticks         int // number of ticks since Open
	leaderContact int // the latest tick at which this member was the leader or heard from a leader
	suspicion     suspicion

	failed         error // why the member has stopped
	divergenceSync Sync  // syncs the record that Member.mark has written; nil if there is none

	// ahead is the highest log index whose changes may have reached the local records through a
	// snapshot or a repair. It can exceed the applied index; see inOrder.
	ahead atomic.Uint64
}

// Work is the output of a member, which its caller must act on.
type Work struct {
	// Send holds messages for other members. They may be lost.
	Send []*pb.Message
	// Snapshots holds the parts of snapshots to send.
	Snapshots []*SnapshotTask
	// Writes holds the pending disk writes. The caller must handle them in order: wait until a
	// write's Sync.Wait returns nil, and then pass the write to Member.Written.
	Writes []Write
	// Results holds the outcomes of this member's proposals.
	Results []Result
	// Lost holds the IDs of this member's proposals whose outcome is unknown. These proposals may
	// have been applied.
	Lost []uint64
	// Reads holds the IDs of the reads that can now be served from the local records.
	Reads []uint64
}

// Write is a pending write to the log. It holds the Raft responses that the member delivers only
// once the write is durable.
type Write struct {
	Sync      Sync // nil if there is nothing new to sync; the responses then wait only for earlier writes
	responses []*pb.Message
}

// Result is the result of an applied proposal.
type Result struct {
	ID       uint64
	Outcomes []Outcome // one for each change
}

const (
	electionTicks      = 10
	maxMessage         = 1 << 20  // maximum bytes of entries in a message, unless a single entry is larger
	maxUncommitted     = 16 << 20 // bytes of uncommitted entries at which a leader stops accepting proposals
	maxInflight        = 256      // maximum number of unacknowledged messages per follower
	defaultLogCapacity = 8192     // default for Config.LogCapacity, in entries
)

// Open opens a member. Subsequent calls of Advance replay the entries whose effects a crash may
// have undone. A member that has diverged is opened in the stopped state, so that Advance returns
// ErrDiverged.
func Open(cfg Config) (*Member, error) {
	l, err := openLog(cfg.Records, cmp.Or(cfg.LogCapacity, defaultLogCapacity), cfg.Voters)
	if err != nil {
		return nil, err
	}
	// Ignore a failure to store the log's owner, so that a member can start on a full or read-only
	// disk. The next start tries again.
	_ = claimLog(cfg.Records, cfg.ID)
	mark, err := cfg.Records.Get(divergedKey)
	if err != nil {
		return nil, err
	}
	m := &Member{id: cfg.ID, log: l, peers: map[uint64]*peer{}, transfers: map[uint64]*transfer{}, random: randomID}
	m.failed = storedDivergence(mark, cfg.ID)
	m.ahead.Store(l.horizon.index)
	// Start the numbering of ReadIndex rounds at a random value, so that a response from before a
	// restart does not match a new read.
	m.requests.round = m.random() / 2
	err = m.guard(func() error {
		m.raft, err = raft.NewRawNode(&raft.Config{
			ID: cfg.ID, Storage: l, Applied: l.applied.index, AsyncStorageWrites: true,
			ElectionTick: electionTicks, HeartbeatTick: 1, CheckQuorum: true, PreVote: true,
			MaxSizePerMsg: maxMessage, MaxInflightMsgs: maxInflight,
			StepDownOnRemoval: true, DisableProposalForwarding: true, Logger: logger{},
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	if slices.Equal(l.applied.members.GetVoters(), []uint64{cfg.ID}) {
		m.do(m.raft.Campaign) // The only voter need not wait for an election timeout.
	}
	return m, nil
}

func randomID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// Tick advances the member's logical clock. A Runner calls it every 100 ms.
func (m *Member) Tick() {
	m.do(func() error {
		m.ticks++
		if m.IsLeader() {
			m.leaderContact = m.ticks
		}
		m.raft.Tick()
		if err := m.campaignInTurn(); err != nil {
			return err
		}
		return m.retryPeriodically()
	})
}

// Receive processes a message from another member.
func (m *Member) Receive(msg *pb.Message) {
	m.do(func() error {
		admitted, err := m.admit(msg)
		if err != nil {
			return err
		}
		if !admitted {
			return nil
		}
		m.peer(msg.GetFrom()).activeUntil = m.ticks + electionTicks + 1
		err = m.step(msg)
		if m.raft.BasicStatus().Lead == msg.GetFrom() {
			m.leaderContact = m.ticks
		}
		return err
	})
}

// step handles an incoming message after Member.admit has accepted it. It deals with a few kinds of
// messages itself, and passes the rest to Raft.
func (m *Member) step(msg *pb.Message) error {
	switch msg.GetType() {
	case pb.MsgProp:
		if msg.Index != nil && !m.requests.detectsDuplicate(msg.GetTerm(), msg.GetIndex()) {
			// Drop the proposal, because it could be a duplicate. Its sender lags so far that this
			// leader may have accepted the proposal earlier and forgotten its ID. Once the sender
			// has caught up, it repeats the proposal only if the log does not contain it.
			return nil
		}
		for _, e := range msg.GetEntries() {
			if err := m.accept(msg.GetTerm(), e.GetData()); err != nil {
				return err
			}
		}
		return nil
	case pb.MsgPreVote:
		if m.outranks(msg) {
			return nil
		}
	case pb.MsgHeartbeat:
		m.lastAck = ack{}
	case pb.MsgReadIndex:
		if !m.knowsCommitted() {
			// Drop the request, because this leader has not yet applied an entry of its own term,
			// so its commit index may be too low. The sender will retry.
			return nil
		}
		if m.answerConfirmedRead(msg) {
			return nil
		}
	case pb.MsgApp:
		// The log is a ring buffer, so too many new entries would wrap around and overwrite the
		// entries after the checkpoint, which a restart needs. Accept only the entries that fit.
		// The leader resends the rest later.
		limit := m.log.state.applied.index + m.log.capacity
		if last := msg.GetIndex() + uint64(len(msg.GetEntries())); last > limit && msg.GetIndex() <= limit {
			msg = proto.CloneOf(msg)
			msg.Entries = msg.GetEntries()[:limit-msg.GetIndex()]
			if err := m.log.checkpoint(); err != nil {
				return err
			}
		}
	case pb.MsgSnap:
		if msg.GetSnapshot().GetMetadata().GetIndex() > m.raft.BasicStatus().GetCommit() && !m.hasAllParts(msg) {
			m.work.Send = append(m.work.Send, &pb.Message{Type: pb.MsgSnapStatus.Enum(), From: new(m.id), To: msg.From, Context: msg.GetContext()})
			return nil
		}
	case pb.MsgSnapStatus:
		// The sender of this message has refused a MsgSnap from this member.
		if t := m.transfers[msg.GetFrom()]; t != nil && m.isCurrent(t) && bytes.Equal(msg.GetContext(), t.encode()) {
			m.abortTransfer(t.to)
		}
		return nil
	}
	return ignoreBenign(m.raft.Step(msg))
}

// Written tells the member that a write is durable.
func (m *Member) Written(w Write) {
	m.syncing--
	m.do(func() error { return m.respond(w.responses) })
}

// IsLeader reports whether the member believes that it is the leader.
func (m *Member) IsLeader() bool { return m.raft.BasicStatus().RaftState == raft.StateLeader }

// learnerIndex returns the highest log index that all responsive learners have stored. The Runner
// acknowledges proposals only up to this index. This matters if the group has a single voter: that
// voter commits entries alone, so only the learners provide a second copy. With several voters, or
// on a member that is not the leader, there is no limit, and the result is math.MaxUint64.
func (m *Member) learnerIndex() uint64 {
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

// Advance does everything that needs no waiting, and returns the work that is left to the caller.
// An error means that the member has stopped. A stopped member ignores all input, so the rest of
// the group elects a leader without it.
func (m *Member) Advance() (Work, error) {
	m.do(func() error {
		for m.requestReadIndex(); m.raft.HasReady(); m.requestReadIndex() {
			if err := m.handle(m.raft.Ready()); err != nil {
				return err
			}
		}
		// Clear the flag for a proposed membership change. Any such change is in the log by now,
		// where log.lastChange tracks it.
		m.requests.changing = false
		m.requests.expire(m.ticks, m.log.last())
		m.advanceTransfers()
		return m.checkOwnLeadership()
	})
	w := m.work
	m.work = Work{}
	if m.failed != nil {
		return Work{}, m.failed
	}
	m.attachSummaries(w.Send)
	w.Reads = m.requests.finishReads(m.log.applied.index)
	return w, nil
}

// handle processes one Ready.
func (m *Member) handle(rd raft.Ready) error {
	m.identifyEpoch(rd.Entries)
	for _, r := range rd.ReadStates {
		m.requests.setReadIndex(r)
	}
	for _, msg := range rd.Messages {
		var err error
		switch {
		case msg.GetTo() == raft.LocalAppendThread:
			err = m.write(msg)
		case msg.GetTo() == raft.LocalApplyThread:
			err = m.apply(msg)
		case msg.GetType() == pb.MsgSnap:
			m.startPass(msg.GetTo())
		default:
			m.work.Send = append(m.work.Send, msg)
		}
		if err != nil {
			return err
		}
	}
	if rd.SoftState != nil && rd.Lead != raft.None {
		return m.retry()
	}
	return nil
}

// identifyEpoch puts a random epoch ID into the empty entry that Raft appends when this member
// becomes the leader. It changes the entry in place, before the entry is stored or sent. Raft's log
// and its outgoing messages point to the same entry, so they all get the ID.
func (m *Member) identifyEpoch(entries []*pb.Entry) {
	for _, e := range entries {
		if e.GetType() == pb.EntryNormal && len(e.GetData()) == 0 && m.IsLeader() && e.GetTerm() == m.raft.BasicStatus().GetTerm() {
			e.Data = binary.LittleEndian.AppendUint64(nil, m.random())
		}
	}
}

// write persists the term, the vote, a snapshot position, new entries, and the commit index, in
// that order. The order matters, because a crash can undo the last writes of the sequence. If the
// commit index survived without the new entries, the old entries that they were meant to replace
// would count as committed.
func (m *Member) write(msg *pb.Message) (err error) {
	w := Write{responses: msg.GetResponses()}
	s := &m.log.state
	save := false
	if msg.Term != nil && (s.hard.GetTerm() != msg.GetTerm() || s.hard.GetVote() != msg.GetVote()) {
		s.hard = &pb.HardState{Term: msg.Term, Vote: msg.Vote, Commit: s.hard.Commit}
		save = true
	}
	if msg.GetSnapshot().GetMetadata() != nil {
		if err := m.log.restore(msg.GetSnapshot()); err != nil {
			return err
		}
		// The snapshot may include the effects of any pending proposal, so their outcomes are
		// unknown.
		for _, p := range m.requests.proposals {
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
	// Respond at once if there is no sync to wait for. That happens, for example, when only the
	// commit index has changed.
	if w.Sync == nil && m.syncing == 0 {
		return m.respond(w.responses)
	}
	m.syncing++
	m.work.Writes = append(m.work.Writes, w)
	return nil
}

// apply applies committed entries. It takes a checkpoint whenever the entries applied since the
// last checkpoint fill an eighth of the log's capacity.
func (m *Member) apply(msg *pb.Message) error {
	at := &m.log.applied
	again := false
	for _, e := range msg.GetEntries() {
		var err error
		switch e.GetType() {
		case pb.EntryNormal:
			err = m.applyChanges(e)
		case pb.EntryConfChange:
			err = m.applyMembership(e, &pb.ConfChange{})
		case pb.EntryConfChangeV2:
			err = m.applyMembership(e, &pb.ConfChangeV2{})
		default:
			err = fmt.Errorf("log entry %d of type %d was %w", e.GetIndex(), e.GetType(), ErrUnknownFormat)
		}
		if err != nil {
			return err
		}
		// After a membership change, retry the proposals that had to wait for it.
		again = again || e.GetType() != pb.EntryNormal
		// Retry the pending proposals when a new term begins. A proposal of an earlier term that
		// has not been applied by now will never be applied, so repeating it is safe.
		again = again || at.term != e.GetTerm()
		at.index, at.term = e.GetIndex(), e.GetTerm()
	}
	if at.index-m.log.state.applied.index >= m.log.capacity/8 {
		if err := m.log.checkpoint(); err != nil {
			return err
		}
	}
	if again {
		if err := m.retry(); err != nil {
			return err
		}
	}
	return m.respond(msg.GetResponses())
}

// applyChanges applies an entry that changes records.
func (m *Member) applyChanges(e *pb.Entry) error {
	if len(e.GetData()) == 0 {
		// This is the empty first entry of a leader that runs an older release, which assigns no
		// epoch IDs.
		return nil
	}
	id, changes, err := decode(e.GetData())
	if err != nil {
		return fmt.Errorf("log entry %d: %w", e.GetIndex(), err)
	}
	outcomes, err := apply(m.log.records, e.GetIndex(), changes)
	if err != nil {
		return err
	}
	for i := range changes {
		m.markChanged(changes[i].Key)
	}
	if m.requests.term == e.GetTerm() {
		m.requests.uncommitted -= int64(len(e.GetData()))
	}
	if m.requests.finishProposal(id) {
		m.work.Results = append(m.work.Results, Result{id, outcomes})
	}
	return nil
}

// confChange is a *pb.ConfChange or a *pb.ConfChangeV2.
type confChange interface {
	proto.Message
	pb.ConfChangeI
}

// applyMembership applies a log entry that changes the membership. The caller supplies the empty
// message to decode the entry into: a *pb.ConfChange or a *pb.ConfChangeV2, depending on the
// entry's type.
func (m *Member) applyMembership(e *pb.Entry, into confChange) error {
	if err := proto.Unmarshal(e.GetData(), into); err != nil {
		return fmt.Errorf("log entry %d: %w", e.GetIndex(), err)
	}
	m.log.applied.members = m.raft.ApplyConfChange(into)
	return nil
}

// respond delivers the responses that were waiting for entries to be stored or applied. Each
// response goes either to the local Raft node or to another member.
func (m *Member) respond(responses []*pb.Message) error {
	for _, r := range responses {
		if r.GetTo() != m.id {
			if !m.repeatsAck(r) {
				m.work.Send = append(m.work.Send, r)
			}
		} else if err := ignoreBenign(m.raft.Step(r)); err != nil {
			return err
		}
	}
	return nil
}

// do calls f unless the member has stopped. An error from f stops the member.
func (m *Member) do(f func() error) {
	if m.failed == nil {
		m.failed = m.guard(f)
	}
}
