package consensus

import (
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// log is the log of a member, in its records; it implements raft.Storage.
//
// An entry is in a place that follows from its index. It replaces the one that was there, so that
// nothing has to be removed. Each entry has the term of the one before. Raft makes one entry for an
// index and a term, with the same log before it on every member. So a chain of entries whose terms
// fit is a log, and what is left of a longer one that was replaced does not fit.
type log struct {
	records Records
	places  uint64
	state   state
	applied position    // what is really applied
	first   uint64      // index of the oldest entry
	terms   []uint64    // from the entry before the first
	change  uint64      // no membership change in the log has a higher index
	recent  []*pb.Entry // the last ones
	size    int         // of their data, in bytes
	failure error       // of Entries, which raft cannot handle

	history      history // epochs up to the last entry
	horizon      horizon
	historyStamp uint64 // checkpoint index with which the history was last stored
}

// state is what a member knows besides its entries.
type state struct {
	hard    *pb.HardState
	applied position // at least
}

// position is an entry up to which everything is applied.
type position struct {
	index, term uint64
	members     *pb.ConfState // then
}

func (p position) metadata() *pb.SnapshotMetadata {
	return &pb.SnapshotMetadata{Index: new(p.index), Term: new(p.term), ConfState: p.members}
}

func positionOf(m *pb.SnapshotMetadata) position {
	return position{m.GetIndex(), m.GetTerm(), pb.EnsureConfState(m.GetConfState())}
}

// maxRecent bounds the data of entries in memory, in bytes.
const maxRecent = 4 << 20

// reserved begins the keys of the log and the state. Their records are not copied to others.
var reserved = sha512.Sum512([]byte("consensus"))

const reservedSize = len(Key{}) - 8

func reservedKey(n uint64) Key {
	k := Key(reserved)
	binary.BigEndian.PutUint64(k[reservedSize:], n)
	return k
}

// IsReserved reports whether a record belongs to the member alone.
func IsReserved(k *Key) bool { return string(k[:reservedSize]) == string(reserved[:reservedSize]) }

// The reserved keys that are not slots of the log.
var (
	stateKey    = reservedKey(math.MaxUint64)
	historyKey  = reservedKey(math.MaxUint64 - 1)
	divergedKey = reservedKey(math.MaxUint64 - 2)
)

// bootstrapIndex is the index at which the log of a new group starts. No entry has this index.
const bootstrapIndex = 1

// openLog reads the log. A new one begins with these members, or, without any, before the beginning.
func openLog(records Records, places uint64, voters []uint64) (*log, error) {
	l := &log{records: records, places: places}
	r, err := records.Get(stateKey)
	if err != nil {
		return nil, err
	}
	if r.Index == 0 {
		l.state = state{hard: &pb.HardState{}, applied: position{members: &pb.ConfState{}}}
		if len(voters) > 0 {
			l.state.applied = position{bootstrapIndex, 1, &pb.ConfState{Voters: voters}}
		}
		l.reset()
		_, err := l.save()
		return l, err
	}
	if err := l.state.decode(r.Data); err != nil {
		return nil, err
	}
	return l, l.find()
}

// reset leaves no entries.
func (l *log) reset() {
	l.applied = l.state.applied
	l.first, l.terms = l.applied.index+1, []uint64{l.applied.term}
	l.recent, l.size, l.change = nil, 0, 0
}

// find finds the entries that fit to the last one that is known to be applied.
func (l *log) find() error {
	l.reset()
	hasHistory := l.loadHistory()
	for {
		e, before, err := l.load(l.last() + 1)
		if err != nil {
			return err
		}
		if e == nil || before != l.terms[len(l.terms)-1] {
			break
		}
		l.add(e)
	}
	// Those before it are for members that are behind.
	l.state.hard.Commit = new(l.committed())
	var older []uint64
	var olderEpochs history
	for term := l.applied.term; l.first > 1; l.first-- {
		e, before, err := l.load(l.first - 1)
		if err != nil || e == nil || e.GetTerm() != term { // members that need older entries get a copy instead
			break
		}
		if started, ok := epochStartedBy(e, before); ok && !hasHistory {
			olderEpochs = append(olderEpochs, started)
		}
		older = append(older, before)
		term = before
	}
	terms := make([]uint64, 0, len(older)+len(l.terms))
	for i := range older {
		terms = append(terms, older[len(older)-1-i])
	}
	l.terms = append(terms, l.terms...)
	slices.Reverse(olderEpochs)
	l.history = append(olderEpochs, l.history...)
	l.history = l.history[max(0, len(l.history)-maxEpochs):]
	return nil
}

func (l *log) last() uint64 { return l.first + uint64(len(l.terms)) - 2 }

// committed returns the stored commit index.
func (l *log) committed() uint64 {
	return min(max(l.state.hard.GetCommit(), l.state.applied.index), l.last())
}

// load reads the entry with an index, and the term of the one before; nil if another one is there.
func (l *log) load(index uint64) (e *pb.Entry, before uint64, err error) {
	r, err := l.records.Get(reservedKey(index % l.places))
	if err != nil || len(r.Data) < 8 || r.Index != index {
		return nil, 0, err
	}
	e = &pb.Entry{}
	return e, binary.LittleEndian.Uint64(r.Data), proto.Unmarshal(r.Data[8:], e)
}

// append writes entries, replacing any existing entries from the first one's index on. Commit is the commit index
// that arrived with them, or 0 if it has not changed.
func (l *log) append(entries []*pb.Entry, commit uint64) (synced Sync, err error) {
	for _, e := range entries {
		i := e.GetIndex()
		if i <= l.state.applied.index || i > l.last()+1 {
			return nil, fmt.Errorf("entry %d does not follow %d, or was applied", i, l.last())
		}
		l.cut(i)
		// Single-server membership changes are safe only if a member is at most one configuration behind its log
		// (thesis, section 4.1). So the log must not continue past a committed change without recording the commit.
		if l.change > l.state.hard.GetCommit() {
			if err := l.storeCommit(min(commit, i-1)); err != nil {
				return nil, err
			}
		}
		if i >= l.places && i-l.places >= l.first {
			if i-l.places > l.state.applied.index {
				return nil, errFull
			}
			drop := i - l.places + 1 - l.first
			l.first, l.terms = l.first+drop, l.terms[drop:]
		}
		b := binary.LittleEndian.AppendUint64(nil, l.terms[len(l.terms)-1])
		if b, err = (proto.MarshalOptions{}).MarshalAppend(b, e); err != nil {
			return nil, err
		}
		if synced, err = l.records.Put(reservedKey(i%l.places), Record{Index: i, Data: b}); err != nil {
			return nil, err
		}
		l.add(e)
	}
	return synced, nil
}

var errFull = errors.New("the log is full of entries that are not applied")

// add adds an entry in memory.
func (l *log) add(e *pb.Entry) {
	if e.GetType() != pb.EntryNormal {
		l.change = e.GetIndex()
	}
	if started, ok := epochStartedBy(e, l.terms[len(l.terms)-1]); ok {
		l.history = l.history.add(started)
	}
	l.terms = append(l.terms, e.GetTerm())
	l.recent, l.size = append(l.recent, e), l.size+len(e.GetData())
	for l.size > maxRecent && len(l.recent) > 1 {
		l.size -= len(l.recent[0].GetData())
		l.recent = l.recent[1:]
	}
}

// cut forgets the entries from an index on.
func (l *log) cut(from uint64) {
	if from > l.last() {
		return
	}
	l.change, l.history = min(l.change, from-1), l.history.upTo(from-1)
	for l.last() >= from {
		l.terms = l.terms[:len(l.terms)-1]
		if n := len(l.recent); n > 0 {
			l.size -= len(l.recent[n-1].GetData())
			l.recent = l.recent[: n-1 : n-1] // raft may still use the others
		}
	}
}

// save writes the state.
func (l *log) save() (Sync, error) {
	b, err := l.prepareState()
	if err != nil {
		return nil, err
	}
	return l.records.Put(stateKey, Record{Index: 1, Data: b})
}

// checkpoint writes what is applied, so that places can be used again. No entry is synced without it.
func (l *log) checkpoint() error {
	l.state.applied = l.applied
	return l.saveLazily()
}

// storeCommit raises the stored commit index. It needs no sync of its own: a crash that loses it also loses every
// later write, including the effects of the entries that it covers.
func (l *log) storeCommit(index uint64) error {
	if index <= l.state.hard.GetCommit() {
		return nil
	}
	l.state.hard.Commit = new(index)
	return l.saveLazily()
}

// saveLazily writes the state, and leaves it to the next sync of the log to make it durable.
func (l *log) saveLazily() error {
	b, err := l.prepareState()
	if err != nil {
		return err
	}
	return l.records.Apply(stateKey, Record{Index: 1, Data: b}, false)
}

// prepareState returns the encoded state. If the checkpoint has moved, it first stores the history up to there.
func (l *log) prepareState() ([]byte, error) {
	if l.historyStamp != l.state.applied.index {
		if err := l.saveHistory(); err != nil {
			return nil, err
		}
	}
	return l.state.encode()
}

// InitialState implements raft.Storage.
func (l *log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	hard := proto.CloneOf(l.state.hard)
	hard.Commit = new(l.committed())
	return hard, l.state.applied.members, nil
}

// FirstIndex implements raft.Storage.
func (l *log) FirstIndex() (uint64, error) { return l.first, nil }

// LastIndex implements raft.Storage.
func (l *log) LastIndex() (uint64, error) { return l.last(), nil }

// Term implements raft.Storage.
func (l *log) Term(i uint64) (uint64, error) {
	switch {
	case i+1 < l.first:
		return 0, raft.ErrCompacted
	case i > l.last():
		return 0, raft.ErrUnavailable
	}
	return l.terms[i+1-l.first], nil
}

// Entries implements raft.Storage. It returns fewer than wanted where older entries end.
func (l *log) Entries(lo, hi, maxSize uint64) (entries []*pb.Entry, err error) {
	switch {
	case lo < l.first:
		return nil, raft.ErrCompacted
	case hi > l.last()+1:
		return nil, raft.ErrUnavailable
	}
	oldest := l.last() + 1 - uint64(len(l.recent))
	var size uint64
	for i := lo; i < hi; i++ {
		var e *pb.Entry
		if i >= oldest {
			e = l.recent[i-oldest]
		} else if e, _, err = l.load(i); err == nil && e == nil {
			err = fmt.Errorf("entry %d is missing", i)
		}
		if err != nil {
			l.failure = err
			return nil, err
		}
		if size += uint64(proto.Size(e)); size > maxSize && len(entries) > 0 {
			break
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// Snapshot implements raft.Storage. It has no data: records are copied separately.
func (l *log) Snapshot() (*pb.Snapshot, error) {
	return &pb.Snapshot{Metadata: l.applied.metadata()}, nil
}

// snapshotFormat is the first number in the data of a MsgSnap's snapshot. The history follows it.
const snapshotFormat = 1

// snapshot describes the applied position for a MsgSnap.
func (l *log) snapshot() *pb.Snapshot {
	return &pb.Snapshot{Metadata: l.applied.metadata(), Data: l.history.upTo(l.applied.index).appendTo(appendNumbers(nil, snapshotFormat))}
}

// restore discards all entries, and continues the log after a snapshot. The caller must save the state.
func (l *log) restore(s *pb.Snapshot) error {
	var epochs history // unknown if the leader's version has no epochs
	if len(s.GetData()) > 0 {
		var format uint64
		b, err := parseNumbers(s.GetData(), &format)
		if format != snapshotFormat {
			return fmt.Errorf("a snapshot in format %d was %w", format, ErrUnknownFormat)
		}
		if err == nil {
			epochs, err = parseHistory(b)
		}
		if err != nil {
			return err
		}
	}
	l.state.applied, l.history, l.historyStamp = positionOf(s.GetMetadata()), epochs, 0
	l.reset()
	return nil
}

func (s *state) encode() ([]byte, error) {
	b := binary.LittleEndian.AppendUint64(nil, uint64(proto.Size(s.hard)))
	b, err := proto.MarshalOptions{}.MarshalAppend(b, s.hard)
	if err != nil {
		return nil, err
	}
	return proto.MarshalOptions{}.MarshalAppend(b, s.applied.metadata())
}

func (s *state) decode(b []byte) error {
	if len(b) < 8 || binary.LittleEndian.Uint64(b) > uint64(len(b)-8) {
		return errMalformed
	}
	end := 8 + binary.LittleEndian.Uint64(b)
	applied := &pb.SnapshotMetadata{}
	s.hard = &pb.HardState{}
	err := errors.Join(proto.Unmarshal(b[8:end], s.hard), proto.Unmarshal(b[end:], applied))
	s.applied = positionOf(applied)
	return err
}
