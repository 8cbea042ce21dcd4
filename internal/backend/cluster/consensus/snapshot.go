package consensus

import (
	"bytes"
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A member that is too far behind for the log gets a snapshot (thesis, section 5.1). The snapshot
// is fuzzy, as in ZooKeeper: the leader reads its records while they change, so each record is at
// least as new as the snapshot's index, and some are newer. Replaying the log from that index makes
// them consistent, because a record ignores the entries that it already reflects.
//
// The parts of a snapshot go straight into the recipient's records. The MsgSnap that follows them
// carries only the index, the configuration, and the history of epochs. This file implements the
// recipient's side; transfer.go implements the leader's side.

// SnapshotPart holds records of the leader, in the order of their keys.
type SnapshotPart struct {
	// From and To bound the keys of the part; To is exclusive. If Last is set, the range has no
	// upper bound, and To is zero.
	From, To Key
	Last     bool
	// Index lets the recipient detect removed records. If the part omits a record in its key range,
	// the recipient removes its own copy, provided that the copy's Record.Index is below Index.
	//
	// If the pass sends every record, Index is the leader's applied index just before it read the
	// part. If the pass sends only the changed records, Index is 0, so omitted records are kept.
	Index   uint64
	Keys    []Key
	Records []Record
	// Context identifies the transfer to which the part belongs. It has at most 100 bytes, and is
	// opaque to the network.
	Context []byte
}

// partContext is the content of SnapshotPart.Context.
type partContext struct {
	transferPosition
	leader, term uint64
	base         uint64 // the transfer omits the records that have not changed since this index
	readAt       uint64 // the leader's applied index just before it read this part's records
	horizon      horizon
}

// transferPosition identifies one pass of a snapshot, and says how far that pass has advanced.
type transferPosition struct {
	transfer uint64 // random ID of the pass
	parts    uint64 // number of parts of the pass that have been sent so far
}

func (p transferPosition) encode() []byte { return appendNumbers(nil, p.transfer, p.parts) }

func (c *partContext) fields() []*uint64 {
	h := &c.horizon
	return []*uint64{&c.transfer, &c.parts, &c.leader, &c.term, &c.base, &c.readAt, &h.index, &h.epoch.term, &h.epoch.first, &h.epoch.id}
}

func (c *partContext) encode() (b []byte) {
	for _, n := range c.fields() {
		b = appendNumbers(b, *n)
	}
	return b
}

// errPartRefused means that a part must not be installed. The leader then starts the snapshot
// again.
var errPartRefused = errors.New("the snapshot part was refused")

// InstallSnapshotPart stores a part of the leader's snapshot. An error does not stop the member.
func (m *Member) InstallSnapshotPart(p SnapshotPart) error {
	obsolete, err := obsoleteKeys(m.log.records, &p)
	if err != nil {
		return err
	}
	return m.installPart(&p, 0, obsolete)
}

// obsoleteKeys returns the keys of the local records that the leader no longer has, according to
// the snapshot part p (see SnapshotPart.Index). It scans the part's whole key range, which is slow,
// so a Runner calls it outside the member's goroutine.
func obsoleteKeys(records Records, p *SnapshotPart) (obsolete []Key, err error) {
	if p.Index == 0 {
		return nil, nil
	}
	listed := make(map[Key]bool, len(p.Keys))
	for _, k := range p.Keys {
		listed[k] = true
	}
	err = records.Scan(p.From, func(k Key, r Record) bool {
		if !p.Last && compareKeys(k, p.To) >= 0 {
			return false
		}
		if !IsReserved(&k) && !listed[k] && r.Index < p.Index {
			obsolete = append(obsolete, k)
		}
		return true
	})
	return obsolete, err
}

func compareKeys(a, b Key) int { return bytes.Compare(a[:], b[:]) }

// installPart stores p.Records[first:], and replaces the obsolete local records with tombstones.
// The caller has already stored p.Records[:first] with storeRecords.
func (m *Member) installPart(p *SnapshotPart, first int, obsolete []Key) error {
	c, err := m.storeRecords(p, first, len(p.Keys))
	if err != nil {
		return err
	}
	for _, k := range obsolete {
		if err := m.storeIfNewer(k, Record{Index: p.Index, Removed: true}); err != nil {
			return err
		}
	}
	m.received = transferPosition{c.transfer, c.parts + 1}
	return nil
}

// storeRecords stores p.Records[first:end], and returns the decoded p.Context.
func (m *Member) storeRecords(p *SnapshotPart, first, end int) (partContext, error) {
	c, err := m.checkPart(p)
	if err != nil {
		return c, err
	}
	m.markAhead(c.horizon.index)
	if c.horizon.index > m.log.horizon.index {
		previous := m.log.horizon
		m.log.horizon = c.horizon
		if err := m.log.saveHistory(); err != nil {
			m.log.horizon = previous
			return c, err
		}
	}
	for i := first; i < end; i++ {
		if err := m.storeIfNewer(p.Keys[i], p.Records[i]); err != nil {
			return c, err
		}
	}
	return c, nil
}

func (m *Member) storeIfNewer(k Key, r Record) error {
	if IsReserved(&k) {
		return errReserved
	}
	old, err := m.log.records.Info(k)
	if err != nil {
		return err
	}
	if old.Index >= r.Index {
		return nil
	}
	return m.log.records.Apply(k, r, false)
}

// checkPart returns the decoded p.Context, or an error that says why the part must not be
// installed.
func (m *Member) checkPart(p *SnapshotPart) (c partContext, err error) {
	refuse := func(reason string) (partContext, error) { return c, fmt.Errorf("%w: %s", errPartRefused, reason) }
	if m.failed != nil {
		return c, m.failed
	}
	if _, err := parseNumbers(p.Context, c.fields()...); err != nil {
		return refuse("its context is malformed")
	}
	switch s := m.raft.BasicStatus(); {
	case c.readAt < m.log.state.applied.index:
		// Refuse the part, because the leader read it at a log index below this member's
		// checkpoint. Such an old part could bring back a removed record whose tombstone this
		// member has already erased.
		return refuse("it is older than this member's checkpoint")
	case c.leader != s.Lead || c.term != s.GetTerm() || c.term != m.log.state.hard.GetTerm() || m.peer(c.leader).contradicts:
		// Accept parts only from the current leader, and only if its log agrees with this member's
		// log. Records from any other sender could belong to a diverged history.
		return refuse("its sender is not this member's leader")
	case c.parts > 0 && c.transferPosition != m.received, c.base > m.log.applied.index:
		// This member lacks the earlier parts or passes that this part builds on. Parts that
		// arrived before this member restarted do not count, because they were not synced to disk
		// and may have been lost.
		return refuse("this member does not have the preceding parts")
	}
	return c, nil
}

// hasAllParts reports whether this member has installed all snapshot parts that the leader sent
// before the given MsgSnap. Parts that were installed before a restart do not count.
func (m *Member) hasAllParts(msg *pb.Message) bool {
	return bytes.Equal(msg.GetContext(), m.received.encode())
}

// markAhead notes that the records may reflect log entries up to the given index. It must be called
// before storing a record that may reflect entries after the applied index.
func (m *Member) markAhead(index uint64) { m.ahead.Store(max(m.ahead.Load(), index)) }

// inOrder reports whether the records are exactly the result of applying the log up to the given
// index. It returns false while a snapshot or a repair has left some records ahead of that index.
// Reads could then see changes out of order: a later change to one record, but not an earlier
// change to another. inOrder is safe for concurrent use.
func (m *Member) inOrder(applied uint64) bool { return m.ahead.Load() <= applied }
