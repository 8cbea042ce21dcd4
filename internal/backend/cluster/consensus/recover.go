package consensus

import (
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// ErrNeverSynced means that a member cannot be recovered because it never finished its first
// snapshot.
var ErrNeverSynced = errors.New("this machine was still joining its cluster and never had all records; recover another machine, or save this machine's images with the \"export\" command")

// Recovery describes the state that Recover finds.
type Recovery struct {
	// Index is the index at which the new log starts. It is above the index of every record.
	Index uint64
	// Newest is the highest timestamp in the records and the log.
	Newest uint64
	// LostChanges is the number of changes that may be lost. It includes log entries that are
	// damaged or missing and may not have been applied. It also includes conditional changes that
	// could not be applied because their record is damaged.
	LostChanges int
	// Incomplete is set if some records are newer than the end of the log, as happens while a
	// snapshot is being installed. The records are then a mix: those that the snapshot has not
	// replaced yet can be much older than the others.
	Incomplete bool
}

// Recover makes cfg.ID the only voter of a new group that starts from a member's records. It
// applies all entries of the old log, committed or not, and starts a new log. The caller must make
// sure that no other member of the old group will talk to this member again.
//
// isDamage reports whether a read error means that the data is damaged. Recover skips a damaged log
// entry, record, or Raft state, and fails on any other error.
//
// cfg.Records.Scan may omit Record.Data, because Recover does not use it.
func Recover(cfg Config, isDamage func(error) bool) (Recovery, error) {
	r, err := planRecovery(cfg, isDamage)
	if err != nil {
		return Recovery{}, err
	}
	for _, index := range r.replay {
		if err := r.applyEntry(index); err != nil {
			return Recovery{}, err
		}
	}
	term := r.term + 1
	r.log.state = state{
		hard:    &pb.HardState{Term: new(term), Commit: new(r.Index)},
		applied: position{r.Index, term, &pb.ConfState{Voters: []uint64{cfg.ID}}},
	}
	sync, err := r.log.save()
	if err == nil && sync != nil {
		err = sync.Wait(context.Background())
	}
	return r.Recovery, err
}

// CheckRecover returns what Recover would find, and writes nothing.
func CheckRecover(cfg Config, isDamage func(error) bool) (Recovery, error) {
	r, err := planRecovery(cfg, isDamage)
	if err != nil {
		return Recovery{}, err
	}
	return r.Recovery, nil
}

// recovery holds what Recover has found in the old records and log, and which entries it must
// replay.
type recovery struct {
	Recovery
	log      *log
	isDamage func(error) bool
	highest  uint64   // highest index of any record
	term     uint64   // highest Raft term in the stored state or in any readable entry
	replay   []uint64 // indexes of the entries to apply, in order
}

func planRecovery(cfg Config, isDamage func(error) bool) (*recovery, error) {
	r := &recovery{log: &log{records: cfg.Records, capacity: cmp.Or(cfg.LogCapacity, defaultLogCapacity)}, isDamage: isDamage}
	err := cfg.Records.Scan(Key{}, func(k Key, rec Record) bool {
		if !IsReserved(&k) {
			r.highest, r.Newest = max(r.highest, rec.Index), max(r.Newest, rec.Timestamp)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	checkpoint, err := r.readCheckpoint()
	if err != nil {
		return nil, err
	}
	last, err := r.readLog(checkpoint)
	if err != nil {
		return nil, err
	}
	r.Incomplete = r.highest > last
	r.Index = max(r.Index, r.highest, last) + 1
	return r, nil
}

// readCheckpoint returns a position up to which the log is known to be applied. The term of the
// position is 0 if the term is unknown.
func (r *recovery) readCheckpoint() (position, error) {
	stored, err := r.log.records.Get(stateKey)
	switch {
	case err != nil && r.isDamage(err):
		// The stored checkpoint is damaged, so derive one from r.highest, the index of the newest
		// entry that has changed any record. That entry may be only partly applied, but all earlier
		// entries are fully applied, because entries are applied in order.
		return position{index: max(r.highest, 1) - 1}, nil
	case err != nil:
		return position{}, err
	case stored.Index == 0:
		return position{}, ErrNeverSynced
	}
	var s state
	if err := s.decode(stored.Data); err != nil {
		return position{}, err
	}
	if s.applied.index == 0 {
		return position{}, ErrNeverSynced
	}
	r.term = max(s.hard.GetTerm(), s.applied.term)
	return s.applied, nil
}

// readLog finds the readable entries after the checkpoint, and returns the last index of the log.
func (r *recovery) readLog(checkpoint position) (last uint64, err error) {
	var stored []uint64
	for slot := range r.log.capacity {
		info, err := r.log.records.Info(reservedKey(slot))
		if err != nil && !r.isDamage(err) {
			return 0, err
		}
		if err == nil && info.Index > checkpoint.index {
			stored = append(stored, info.Index)
			// Start the new log at a higher index than that of any old entry, so that no leftover
			// slot can be mistaken for an entry of the new log.
			r.Index = max(r.Index, info.Index)
		}
	}
	slices.Sort(stored)

	last = checkpoint.index
	previous := checkpoint // the last readable entry
	lose := func(upTo uint64) {
		// The entries from last+1 to upTo are unreadable. Count only those that may not have been
		// applied. A record reflects the entry r.highest, so all earlier entries were applied.
		if from := max(last+1, r.highest); from <= upTo {
			r.LostChanges += int(upTo - from + 1)
		}
		last = upTo
	}
	for _, index := range stored {
		e, termBefore, err := r.log.load(index)
		if err != nil && !r.isDamage(err) {
			return 0, err
		}
		if e == nil {
			lose(index)
			continue
		}
		adjacent := index == previous.index+1 && previous.term != 0
		if termBefore < previous.term || adjacent && termBefore != previous.term {
			// The remaining slots are left over from entries that a later leader has replaced.
			break
		}
		lose(index - 1)
		last, previous = index, position{index: index, term: e.GetTerm()}
		r.term = max(r.term, e.GetTerm())
		if e.GetType() != pb.EntryNormal || len(e.GetData()) == 0 {
			continue
		}
		_, changes, err := decode(e.GetData())
		if err != nil {
			return 0, err
		}
		for _, c := range changes {
			r.Newest = max(r.Newest, c.Timestamp)
		}
		r.replay = append(r.replay, index)
	}
	return last, nil
}

// applyEntry applies each change of an entry separately, so that a damaged record loses only the
// change to that record.
func (r *recovery) applyEntry(index uint64) error {
	e, _, err := r.log.load(index)
	if err != nil {
		return err
	}
	_, changes, err := decode(e.GetData())
	if err != nil {
		return err
	}
	for i := range changes {
		_, err := apply(r.log.records, index, changes[i:i+1])
		switch {
		case err == nil:
		case !r.isDamage(err):
			return err
		case index >= r.highest:
			r.LostChanges++
		}
	}
	return nil
}
