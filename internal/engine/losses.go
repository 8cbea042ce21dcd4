package engine

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// lossFile is a datedList of the segments that have lost acknowledged changes. Often only one Open
// can notice a loss, and that may be the Open of a command.
const lossFile = "losses"

// LastLoss returns when an Open of this directory last found that acknowledged changes were
// missing, or zero. A crash is not such a loss.
func (s *DB) LastLoss() time.Time { return s.lastLoss }

// LossTime is like DB.LastLoss, for a directory that any process may have open.
func LossTime(dir string) time.Time { return listTime(filepath.Join(dir, lossFile)) }

// recordLosses adds s.incomplete to lossFile, and sets s.lastLoss.
func (s *DB) recordLosses() error {
	losses := s.readDatedList(lossFile)
	isNew := losses.add(s.incomplete)
	s.lastLoss = losses.time
	// Earlier versions stored no time. Add it before a copy of the directory loses it.
	if isNew || (losses.lacksTime && !s.opt.ReadOnly) {
		return s.replaceSmall(lossFile, losses.encode())
	}
	return nil
}

// indexedSizes reads the whole index, and returns the length that each segment needs to hold its
// live frames.
func (s *DB) indexedSizes() (map[uint64]uint64, error) {
	sizes := make(map[uint64]uint64)
	return sizes, s.eachIndexed(func(r *record) {
		for _, e := range r.extents {
			sizes[e.segment] = max(sizes[e.segment], e.pos+frameSize(e.dataLen))
		}
	})
}

// eachIndexed calls f for every record of the index, during Open.
func (s *DB) eachIndexed(f func(*record)) error {
	return guard(func() error {
		it, err := s.index.db.newIter(s.opt.Starting, &pebble.IterOptions{LowerBound: []byte{keyRecord}, UpperBound: []byte{keyRecord + 1}})
		if err != nil {
			return err
		}
		for ok := it.First(); ok; ok = it.Next() {
			r, err := decodeRecord(it.Value())
			if err != nil {
				return errors.Join(err, it.Close())
			}
			f(r)
		}
		return it.Close()
	})
}
