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

// log stores a member's Raft log in reserved records, and implements raft.Storage.
//
// The log is a ring buffer: an entry overwrites the slot given by its index modulo the capacity, so
// neither compaction nor truncation deletes anything. Each slot also holds the term of the
// preceding entry. By the Log Matching property (thesis, section 3.5), a sequence of entries is a
// valid log if each slot names the term of the entry before it. Entries that are left over from a
// truncated tail fail this check, so they are ignored.
type log struct {
	records    Records
	capacity   uint64
	state      state
	applied    position    // the last applied entry; at or after the checkpoint
	first      uint64      // index of the oldest entry
	terms      []uint64    // terms[0] is the term of entry first-1; the terms of all later entries follow
	lastChange uint64      // upper bound for the index of the log's newest membership change
	recent     []*pb.Entry // cache of the newest entries
	recentSize int         // bytes of data in recent
	failure    error       // the error that Entries has returned, if any; Raft panics on such an error

	history      history // the log's epochs (leaders' runs of entries), up to the last entry
	horizon      horizon
	historyStamp uint64 // the checkpoint's index at the time of the last saveHistory
}

// state is the persistent state of a member apart from its entries.
type state struct {
	hard *pb.HardState
	// applied is the checkpoint. Entries up to the checkpoint are never replayed, so their slots
	// can be reused.
	applied position
}

// position identifies an applied entry.
type position struct {
	index, term uint64
	members     *pb.ConfState // the configuration after the entry
}

func (p position) metadata() *pb.SnapshotMetadata {
	return &pb.SnapshotMetadata{Index: new(p.index), Term: new(p.term), ConfState: p.members}
}

func positionOf(m *pb.SnapshotMetadata) position {
	return position{m.GetIndex(), m.GetTerm(), pb.EnsureConfState(m.GetConfState())}
}

// maxRecent is the maximum number of data bytes in log.recent, the cache of the newest entries.
const maxRecent = 4 << 20

// reserved supplies the key prefix of the records that store the Raft log and the Raft state. The
// prefix is the first reservedSize bytes of this hash.
var reserved = sha512.Sum512([]byte("consensus"))

const reservedSize = len(Key{}) - 8

func reservedKey(n uint64) Key {
	k := Key(reserved)
	binary.BigEndian.PutUint64(k[reservedSize:], n)
	return k
}

// IsReserved reports whether a key belongs to a member's log or state. Such records are not
// replicated.
func IsReserved(k *Key) bool { return string(k[:reservedSize]) == string(reserved[:reservedSize]) }

// These reserved keys name the records that are not slots of the log.
var (
	stateKey    = reservedKey(math.MaxUint64)
	historyKey  = reservedKey(math.MaxUint64 - 1)
	divergedKey = reservedKey(math.MaxUint64 - 2)
	ownerKey    = reservedKey(math.MaxUint64 - 3)
)

// bootstrapIndex is the index at which the log of a new group starts. No entry has this index.
const bootstrapIndex = 1

// openLog reads a member's log, or creates it. A new log starts at bootstrapIndex with the given
// voters. If no voters are given, the log starts at index 0, and the member waits for a snapshot.
func openLog(records Records, capacity uint64, voters []uint64) (*log, error) {
	l := &log{records: records, capacity: capacity}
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
	return l, l.scan()
}

// reset empties the in-memory log, so that it starts after the checkpoint.
func (l *log) reset() {
	l.applied = l.state.applied
	l.first, l.terms = l.applied.index+1, []uint64{l.applied.term}
	l.recent = nil
	l.recentSize = 0
	l.lastChange = 0
}

// scan rebuilds the in-memory log from the slots on disk. It reads forwards and then backwards from
// the checkpoint, as long as the entries form an unbroken sequence.
func (l *log) scan() error {
	l.reset()
	hasHistory := l.loadHistory()
	for {
		e, previousTerm, err := l.load(l.last() + 1)
		if err != nil {
			return err
		}
		if e == nil || previousTerm != l.terms[len(l.terms)-1] {
			break
		}
		l.add(e)
	}
	l.state.hard.Commit = new(l.committed())

	// Now read backwards from the checkpoint. These older entries only let lagging members catch up
	// without a snapshot, so an unreadable entry ends the loop and is not an error.
	var olderTerms []uint64
	var olderEpochs history
	for term := l.applied.term; l.first > 1; l.first-- {
		e, previousTerm, err := l.load(l.first - 1)
		if err != nil || e == nil || e.GetTerm() != term {
			break
		}
		if started, ok := epochStartedBy(e, previousTerm); ok && !hasHistory {
			olderEpochs = append(olderEpochs, started)
		}
		olderTerms, term = append(olderTerms, previousTerm), previousTerm
	}
	slices.Reverse(olderTerms)
	slices.Reverse(olderEpochs)
	l.terms, l.history = slices.Concat(olderTerms, l.terms), slices.Concat(olderEpochs, l.history)
	l.history = l.history[max(0, len(l.history)-maxEpochs):]
	return nil
}

// last returns the index of the last entry.
func (l *log) last() uint64 { return l.first + uint64(len(l.terms)) - 2 }

// committed returns the highest log index that the stored state shows to be committed. That is the
// stored commit index or the checkpoint, whichever is higher, but at most the last index of the
// log.
func (l *log) committed() uint64 {
	return min(max(l.state.hard.GetCommit(), l.state.applied.index), l.last())
}

// load reads the entry with the given index, and the term of the preceding entry. The entry is nil
// if its slot is empty or holds another index.
func (l *log) load(index uint64) (e *pb.Entry, previousTerm uint64, err error) {
	r, err := l.records.Get(reservedKey(index % l.capacity))
	if err != nil {
		return nil, 0, err
	}
	if len(r.Data) < 8 || r.Index != index {
		return nil, 0, nil
	}
	e = &pb.Entry{}
	return e, binary.LittleEndian.Uint64(r.Data), proto.Unmarshal(r.Data[8:], e)
}

// append writes entries, replacing any existing entries at or after the index of the first new
// entry. commitIndex is Raft's new commit index, or 0 if the commit index has not changed.
func (l *log) append(entries []*pb.Entry, commitIndex uint64) (synced Sync, err error) {
	for _, e := range entries {
		i := e.GetIndex()
		if i <= l.state.applied.index || i > l.last()+1 {
			return nil, fmt.Errorf("cannot append entry %d to the log: the index must be after the checkpoint (%d) and leave no gap after the last entry (%d)", i, l.state.applied.index, l.last())
		}
		l.truncate(i)
		// If the latest membership change is not yet stored as committed, store the new commit
		// index before appending. A restart applies entries only up to the stored commit index, so
		// the configuration could otherwise end up two changes behind the log. Single-server
		// membership changes are safe only if it is at most one behind (thesis, section 4.1).
		if l.lastChange > l.state.hard.GetCommit() {
			if err := l.storeCommit(min(commitIndex, i-1)); err != nil {
				return nil, err
			}
		}
		if i >= l.capacity && i-l.capacity >= l.first {
			if i-l.capacity > l.state.applied.index {
				return nil, errFull
			}
			drop := i - l.capacity + 1 - l.first
			l.first, l.terms = l.first+drop, l.terms[drop:]
		}
		b := binary.LittleEndian.AppendUint64(nil, l.terms[len(l.terms)-1])
		if b, err = (proto.MarshalOptions{}).MarshalAppend(b, e); err != nil {
			return nil, err
		}
		if synced, err = l.records.Put(reservedKey(i%l.capacity), Record{Index: i, Data: b}); err != nil {
			return nil, err
		}
		l.add(e)
	}
	return synced, nil
}

var errFull = errors.New("the log is full of unapplied entries")

// add appends an entry to the log in memory.
func (l *log) add(e *pb.Entry) {
	if e.GetType() != pb.EntryNormal {
		l.lastChange = e.GetIndex()
	}
	if started, ok := epochStartedBy(e, l.terms[len(l.terms)-1]); ok {
		l.history = l.history.add(started)
	}
	l.terms = append(l.terms, e.GetTerm())
	l.recent, l.recentSize = append(l.recent, e), l.recentSize+len(e.GetData())
	for l.recentSize > maxRecent && len(l.recent) > 1 {
		l.recentSize -= len(l.recent[0].GetData())
		l.recent = l.recent[1:]
	}
}

// truncate drops the entries at and after the given index from memory. Their slots on disk are not
// changed.
func (l *log) truncate(from uint64) {
	if from > l.last() {
		return
	}
	l.lastChange, l.history = min(l.lastChange, from-1), l.history.upTo(from-1)
	for l.last() >= from {
		l.terms = l.terms[:len(l.terms)-1]
		if n := len(l.recent); n > 0 {
			l.recentSize -= len(l.recent[n-1].GetData())
			// Limit the slice's capacity, so that a later append does not overwrite elements that
			// Raft may still reference.
			l.recent = l.recent[: n-1 : n-1]
		}
	}
}

// save writes the state, and returns the Sync that makes it durable.
func (l *log) save() (Sync, error) {
	b, err := l.prepareState()
	if err != nil {
		return nil, err
	}
	return l.records.Put(stateKey, Record{Index: 1, Data: b})
}

// checkpoint moves the checkpoint to the last applied entry, so that the slots of the applied
// entries can be reused. It needs no sync, because writes reach the disk in order: a later entry
// that reuses a slot cannot become durable before the new checkpoint does.
func (l *log) checkpoint() error {
	l.state.applied = l.applied
	return l.saveLazily()
}

// storeCommit raises the stored commit index. It needs no sync of its own: a crash that loses this
// write also loses every later write, including the effects of the newly committed entries.
func (l *log) storeCommit(index uint64) error {
	if index <= l.state.hard.GetCommit() {
		return nil
	}
	l.state.hard.Commit = new(index)
	return l.saveLazily()
}

// saveLazily writes the state without syncing it. The next sync of the log makes the state durable.
func (l *log) saveLazily() error {
	b, err := l.prepareState()
	if err != nil {
		return err
	}
	return l.records.Apply(stateKey, Record{Index: 1, Data: b}, false)
}

// prepareState returns the encoded state. If the checkpoint has moved, it first stores the history
// up to the new checkpoint.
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

// Entries implements raft.Storage.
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
			err = fmt.Errorf("log entry %d is missing", i)
		}
		if err != nil {
			l.failure = err
			return nil, err
		}
		size += uint64(proto.Size(e))
		if size > maxSize && len(entries) > 0 {
			break
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// Snapshot implements raft.Storage. The result contains no records. Raft puts it into a MsgSnap,
// which Member.handle intercepts and treats as a request to start sending the records; see
// startPass.
func (l *log) Snapshot() (*pb.Snapshot, error) {
	return &pb.Snapshot{Metadata: l.applied.metadata()}, nil
}

// snapshotFormat is the format version at the start of the snapshot data in a MsgSnap. The encoded
// history of epochs follows the version.
const snapshotFormat = 1

// snapshot returns the snapshot to send in a MsgSnap. It contains the applied position and the
// epochs up to that position, but no records.
func (l *log) snapshot() *pb.Snapshot {
	return &pb.Snapshot{Metadata: l.applied.metadata(), Data: l.history.upTo(l.applied.index).appendTo(appendNumbers(nil, snapshotFormat))}
}

// restore discards all entries, and continues the log after a snapshot. The caller must save the
// state.
func (l *log) restore(s *pb.Snapshot) error {
	var epochs history // stays empty if the leader runs a release without epochs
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
	l.state.applied = positionOf(s.GetMetadata())
	l.history = epochs
	l.historyStamp = 0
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

// LoggedChanges returns the changes of which a reserved record holds a copy.
func LoggedChanges(k Key, data []byte) ([]Change, error) {
	if slices.Contains([]Key{stateKey, historyKey, divergedKey, ownerKey}, k) || len(data) < 8 {
		return nil, nil
	}
	var e pb.Entry
	if err := proto.Unmarshal(data[8:], &e); err != nil {
		return nil, err
	}
	if e.GetType() != pb.EntryNormal {
		return nil, nil
	}
	_, changes, err := decode(e.GetData())
	return changes, err
}
