package consensus

import (
	"bytes"
	"cmp"
	"errors"
)

// The records of a member are copied to one that is too far behind for the log, while they change.
// A copy has each record as it was at a known index, not all at the same. The log from where the copy
// began brings each to the same state as elsewhere, since a record ignores what it knows already.
// Until then, a reader finds the records no older than it must, and never one that was not committed.

// SnapshotPart is a part of the records of a member, in the order of their keys.
type SnapshotPart struct {
	From, To Key    // To is the first key behind it
	Last     bool   // there are no more; To is zero
	Index    uint64 // of the entry that the member had applied last
	Keys     []Key
	Records  []Record
}

var errStalePart = errors.New("the snapshot part is older than the state of the member")

// maxPieceRecords bounds the random reads of a piece, during which the member sends no heartbeats.
const maxPieceRecords = 256

// ReadSnapshotPart returns a piece with the records from a key on. It ends after about size bytes, or maxPieceRecords.
func (m *Member) ReadSnapshotPart(from Key, size int) (SnapshotPart, error) {
	p := SnapshotPart{From: from, Last: true, Index: m.log.applied.index}
	err := m.log.records.Scan(from, func(k Key, r Record) bool {
		if IsReserved(&k) {
			return true
		}
		if size <= 0 || len(p.Keys) == maxPieceRecords {
			p.To, p.Last = k, false
			return false
		}
		size -= len(k) + len(r.Data)
		p.Keys, p.Records = append(p.Keys, k), append(p.Records, r)
		return true
	})
	if err != nil {
		return SnapshotPart{}, err // InstallSnapshotPart would delete the records that a partial piece omits
	}
	return p, nil
}

// InstallSnapshotPart stores a piece of another member. Once all pieces are stored, the message of type MsgSnap can
// be received for which they were copied.
func (m *Member) InstallSnapshotPart(p SnapshotPart) error {
	if p.Index < m.log.state.applied.index {
		return errStalePart // It could restore a record whose tombstone has been erased.
	}
	records := m.log.records
	m.skipTo(p.Index)
	theirs := make(map[Key]bool, len(p.Keys))
	for i, k := range p.Keys {
		theirs[k] = true
		m.skipTo(p.Records[i].Index)
		old, err := records.Info(k)
		if err == nil && old.Index < p.Records[i].Index {
			err = records.Apply(k, p.Records[i], false)
		}
		if err != nil {
			return err
		}
	}
	var gone []Key // there
	err := records.Scan(p.From, func(k Key, r Record) bool {
		if !p.Last && bytes.Compare(k[:], p.To[:]) >= 0 {
			return false
		}
		if !IsReserved(&k) && !theirs[k] && r.Index < p.Index {
			gone = append(gone, k)
		}
		return true
	})
	for _, k := range gone {
		if err == nil {
			err = records.Apply(k, Record{Index: p.Index, Removed: true}, false)
		}
	}
	return err
}

// RepairRecord replaces a damaged record with that of another member, which had applied the entries up to an
// index. It fails with ErrBehind if this member has a later version.
func (m *Member) RepairRecord(k Key, r Record, index uint64) error {
	if IsReserved(&k) {
		return errReserved
	}
	if index < m.log.applied.index {
		if old, err := m.log.records.Info(k); err != nil || r.Removed || r.Index == 0 || r.Index != old.Index {
			return cmp.Or(err, ErrBehind)
		}
	}
	m.skipTo(max(index, r.Index))
	return m.log.records.Apply(k, r.at(index), false)
}

// skipTo must be called before storing a record that may be ahead of the applied index.
func (m *Member) skipTo(index uint64) { m.ahead.Store(max(m.ahead.Load(), index)) }

// inOrder reports whether the records show a prefix of the log once an index is applied. Otherwise
// one read could find a change, and the next one miss an earlier change of another record. It is
// safe for concurrent use.
func (m *Member) inOrder(applied uint64) bool { return m.ahead.Load() <= applied }

// at returns a record as it is stored after the entries up to an index.
func (r Record) at(index uint64) Record {
	if r.Index == 0 {
		return Record{Index: index, Removed: true}
	}
	return r
}

// EraseTombstones erases what remains of removed records.
func (m *Member) EraseTombstones(keys []Key) error {
	for _, k := range keys {
		r, err := m.log.records.Info(k)
		// No entry up to there is ever applied again.
		if err == nil && r.Removed && r.Index <= m.log.state.applied.index {
			err = m.log.records.Erase(k)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
