package consensus

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Recover makes a new group of the records of a member, when a majority of the old one is lost for good.
// Its only member has the ID of cfg, and all changes in the log, acknowledged or not. It lacks those that
// only others had. Last is the newest timestamp in the log, and index that of the last entry.
func Recover(cfg Config) (last, index uint64, err error) {
	records := cfg.Records
	l, err := openLog(records, cmp.Or(cfg.LogCapacity, defaultPlaces), nil)
	if err != nil {
		return 0, 0, err
	}
	if l.applied.index == 0 {
		return 0, 0, errors.New("this member has never had all records: it was still joining")
	}
	for i := max(l.first, l.applied.index); i <= l.last(); i++ {
		e, _, err := l.load(i)
		if err != nil {
			return 0, 0, err
		}
		if e == nil || e.GetType() != pb.EntryNormal || len(e.GetData()) == 0 {
			continue
		}
		_, changes, err := decode(e.GetData())
		if err != nil {
			return 0, 0, err
		}
		if i > l.applied.index {
			if _, err := apply(records, i, changes); err != nil {
				return 0, 0, err
			}
		}
		for _, c := range changes {
			last = max(last, c.Timestamp)
		}
	}
	// The next election has a new term, so nothing of the old group fits to the log any more.
	term := l.state.hard.GetTerm() + 1
	index = l.last()
	l.state = state{hard: &pb.HardState{Term: new(term), Commit: new(index)}, applied: position{index, l.terms[len(l.terms)-1], &pb.ConfState{Voters: []uint64{cfg.ID}}}}
	sync, err := l.save()
	if err == nil && sync != nil {
		err = sync.Wait(context.Background())
	}
	return last, index, err
}
