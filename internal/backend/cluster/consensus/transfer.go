package consensus

import (
	"errors"
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// After a snapshot, the recipient needs the log entries that were appended during the transfer. But
// the log has a fixed capacity, and may have overwritten them by then. The leader therefore works
// in passes, like the pre-copy migration of a virtual machine. The first pass sends every record.
// Each later pass sends only the records that changed during the pass before, until the recipient
// can continue from the log.

const (
	// partSize and maxPartRecords bound the size of a SnapshotPart. A record that is larger than
	// partSize is sent in a separate part. One part is in flight at a time, so a transfer advances
	// by one part per round trip.
	partSize       = 4 << 20 // bytes
	maxPartRecords = 4096
	// maxChangedKeys is the maximum number of changed keys that a transfer remembers for its next
	// pass. If more records change during a pass, the next pass sends every record again.
	maxChangedKeys = 1 << 18
	// transferTicks is how long the leader waits for the recipient to catch up after all parts of a
	// snapshot pass have been delivered. After that time, the leader aborts the transfer.
	transferTicks = 30 * electionTicks
)

// fullPass is the base of a pass that sends every record. Any other pass is incremental.
const fullPass = 0

// transfer is the leader's state for one pass of a snapshot. The first pass sends every record, and
// later passes send the records that have changed in the meantime.
type transfer struct {
	transferPosition
	to, term  uint64
	startedAt uint64       // the leader's applied index when the first pass began
	snapshot  *pb.Snapshot // this pass's MsgSnap content: the leader's applied position when the pass began
	base      uint64       // log index at which the previous pass began, or fullPass

	next    Key              // in a full pass, the first unsent key
	pending []Key            // in an incremental pass, the unsent keys in order
	changed map[Key]struct{} // keys that have changed since this pass began; nil if more than maxChangedKeys

	sent     bool // whether all parts have been delivered
	sentAt   int  // the tick at which the last part was delivered
	resendAt int  // the tick at which an unacknowledged MsgSnap is repeated
}

func (t *transfer) index() uint64 { return t.snapshot.GetMetadata().GetIndex() }

// transferState is the stage that a transfer has reached. The leader derives it from Raft's view of
// the recipient.
type transferState int

const (
	// transferSending means that some parts of the pass have not been delivered yet.
	transferSending transferState = iota
	// transferUnacknowledged means that the recipient has all parts, but has not acknowledged the
	// MsgSnap.
	transferUnacknowledged
	// transferCatchingUp means that the recipient continues from the log. The transfer is kept, so
	// that the next pass can be incremental if the recipient falls too far behind again.
	transferCatchingUp
	// transferOutrun means that the recipient has acknowledged the pass, but the log no longer has
	// the entries that follow it.
	transferOutrun
	// transferTimedOut means that the recipient has not caught up within transferTicks.
	transferTimedOut
	// transferObsolete means that the recipient needs no snapshot anymore, or that this member is
	// no longer its leader.
	transferObsolete
)

func (m *Member) stateOf(t *transfer) transferState {
	p, ok := m.progressOf(t.to)
	if !ok || !m.isCurrent(t) {
		return transferObsolete
	}
	needsSnapshot := p.State == tracker.StateSnapshot
	switch {
	case !t.sent && needsSnapshot:
		return transferSending
	case !t.sent, !needsSnapshot && p.Match >= m.log.applied.index:
		return transferObsolete
	case m.ticks-t.sentAt > transferTicks:
		return transferTimedOut
	case !needsSnapshot:
		return transferCatchingUp
	case p.Match >= t.index():
		return transferOutrun
	}
	return transferUnacknowledged
}

// SnapshotTask asks the member's caller to send one part of a snapshot. The caller must call Read,
// call Member.SealSnapshotPart, and send the part. Finally it must call Member.ReportSnapshot, even
// if an earlier step has failed.
type SnapshotTask struct {
	To uint64 // ID of the recipient

	transfer *transfer // must be accessed only by the member's goroutine
	records  Records
	base     uint64
	readAt   uint64
	from     Key
	keys     []Key // the keys to read; Read truncates the slice to the keys that it has read
	part     SnapshotPart
}

// Read reads about size bytes of records into the snapshot part that the task sends. It may run
// concurrently with the member, so that a slow disk does not delay heartbeats.
func (t *SnapshotTask) Read(size int) error {
	p := &t.part
	*p = SnapshotPart{Last: true}
	room := size
	add := func(k Key, r Record) bool {
		if len(p.Keys) > 0 && (room <= 0 || len(r.Data) > size) || len(p.Keys) == maxPartRecords {
			return false
		}
		room -= len(k) + len(r.Data)
		p.Keys, p.Records = append(p.Keys, k), append(p.Records, r)
		return true
	}
	if t.base == fullPass {
		p.From, p.Index = t.from, t.readAt
		return t.records.Scan(t.from, func(k Key, r Record) bool {
			if !IsReserved(&k) && !add(k, r) {
				p.To, p.Last = k, false
			}
			return p.Last
		})
	}
	for i, k := range t.keys {
		r, err := t.records.Get(k)
		if err != nil {
			return err
		}
		if r.Index > t.base && !add(k, r) {
			t.keys = t.keys[:i]
			break
		}
	}
	return nil
}

var errTransferEnded = errors.New("the snapshot is no longer needed")

// SealSnapshotPart returns the part that a task has read, after filling in SnapshotPart.Context. It
// fails if the transfer has ended in the meantime.
func (m *Member) SealSnapshotPart(task *SnapshotTask) (SnapshotPart, error) {
	t := task.transfer
	if !m.isCurrent(t) {
		return SnapshotPart{}, errTransferEnded
	}
	newest := min(max(m.log.applied.index, m.ahead.Load()), m.log.last())
	c := partContext{
		transferPosition: t.transferPosition, leader: m.id, term: t.term, base: t.base, readAt: task.readAt,
		horizon: horizon{newest, m.log.history.at(newest)},
	}
	task.part.Context = c.encode()
	return task.part, nil
}

// ReportSnapshot reports the result of a task. The caller passes a nil error if the recipient has
// installed the part.
func (m *Member) ReportSnapshot(task *SnapshotTask, err error) {
	m.do(func() error {
		t := task.transfer
		if !m.isCurrent(t) {
			return nil
		}
		if err != nil {
			m.abortTransfer(t.to)
			return nil
		}
		t.parts++
		t.next = task.part.To
		t.pending = t.pending[len(task.keys):]
		t.sent = task.part.Last && len(t.pending) == 0
		if t.sent {
			t.sentAt = m.ticks
			m.sendSnapshot(t)
		} else {
			m.requestPart(t)
		}
		return nil
	})
}

// isCurrent reports whether the transfer t is still valid: this member has started it as the leader
// of the current term, and has not replaced it with a newer transfer.
func (m *Member) isCurrent(t *transfer) bool {
	return m.failed == nil && m.transfers[t.to] == t && m.IsLeader() && m.raft.BasicStatus().GetTerm() == t.term
}

// startPass begins a pass of a snapshot for the given recipient. If the recipient has acknowledged
// the previous pass, the new pass sends only the records that have changed since then. Otherwise it
// sends every record.
func (m *Member) startPass(to uint64) {
	p, ok := m.progressOf(to)
	if !ok || p.State != tracker.StateSnapshot {
		// The snapshot is no longer needed. After Raft asked for it, either this member has stepped
		// down or the recipient has caught up.
		return
	}
	t := &transfer{
		transferPosition: transferPosition{transfer: m.random()}, to: to, term: m.raft.BasicStatus().GetTerm(),
		startedAt: m.log.applied.index, snapshot: m.log.snapshot(), base: fullPass, changed: map[Key]struct{}{},
	}
	previous := m.transfers[to]
	isAcknowledged := previous != nil && m.isCurrent(previous) && previous.sent && p.Match >= previous.index()
	if isAcknowledged && previous.changed != nil {
		t.startedAt, t.base = previous.startedAt, previous.index()
		t.pending = slices.SortedFunc(maps.Keys(previous.changed), compareKeys)
	}
	m.transfers[to] = t
	m.requestPart(t)
}

func (m *Member) requestPart(t *transfer) {
	m.work.Snapshots = append(m.work.Snapshots, &SnapshotTask{
		To: t.to, transfer: t, records: m.log.records, base: t.base, readAt: m.log.applied.index,
		from: t.next, keys: t.pending[:min(len(t.pending), maxPartRecords)],
	})
}

// sendSnapshot sends the MsgSnap that tells the recipient that all parts of the transfer t have
// been sent.
func (m *Member) sendSnapshot(t *transfer) {
	t.resendAt = m.ticks + electionTicks
	m.work.Send = append(m.work.Send, &pb.Message{
		Type: pb.MsgSnap.Enum(), From: new(m.id), To: new(t.to), Term: new(t.term),
		Snapshot: t.snapshot, Context: t.encode(),
	})
}

// abortTransfer drops the snapshot transfer to a member. Raft then probes that member again, and
// asks for a new snapshot if the member still needs one.
func (m *Member) abortTransfer(to uint64) {
	delete(m.transfers, to)
	m.raft.ReportSnapshot(to, raft.SnapshotFailure)
}

// markChanged notes that a log entry has changed the record with the key k, so that each snapshot
// transfer in progress sends that record again in its next pass.
func (m *Member) markChanged(k Key) {
	for _, t := range m.transfers {
		if len(t.changed) == maxChangedKeys {
			t.changed = nil
		} else if t.changed != nil {
			t.changed[k] = struct{}{}
		}
	}
}

// advanceTransfers ends the transfers that are complete or have timed out, and continues the
// others.
func (m *Member) advanceTransfers() {
	if len(m.transfers) == 0 {
		return
	}
	for _, to := range slices.Sorted(maps.Keys(m.transfers)) {
		t := m.transfers[to]
		switch m.stateOf(t) {
		case transferSending, transferCatchingUp:
			// ReportSnapshot and Raft drive these states.
		case transferUnacknowledged:
			if m.ticks >= t.resendAt {
				m.sendSnapshot(t)
			}
		case transferOutrun:
			m.startPass(to)
		case transferTimedOut:
			m.abortTransfer(to)
		case transferObsolete:
			delete(m.transfers, to)
		}
	}
}

// progressOf returns Raft's replication state for a member. It returns false unless this member is
// the leader.
func (m *Member) progressOf(id uint64) (progress tracker.Progress, ok bool) {
	m.raft.WithProgress(func(other uint64, _ raft.ProgressType, p tracker.Progress) {
		if other == id {
			progress, ok = p, m.IsLeader()
		}
	})
	return progress, ok
}
