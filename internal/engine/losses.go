package engine

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// lossFile lists the segments that have lost acknowledged changes, one on each line. Its
// modification time is when the last one was found. Often only one Open can notice a loss, and that
// may be the Open of a command.
const lossFile = "losses"

// LastLoss returns when an Open of this directory last found that acknowledged changes were
// missing, or zero. A crash is not such a loss.
func (s *DB) LastLoss() time.Time { return s.lastLoss }

// LossTime is like DB.LastLoss, for a directory that any process may have open.
func LossTime(dir string) time.Time {
	info, err := os.Stat(filepath.Join(dir, lossFile))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// recordLosses adds s.incomplete to lossFile, and sets s.lastLoss.
func (s *DB) recordLosses() error {
	if info, err := s.opt.FS.Stat(filepath.Join(s.dir, lossFile)); err == nil {
		s.lastLoss = info.ModTime()
	}
	if len(s.incomplete) == 0 {
		return nil
	}
	text, _ := s.readSmall(lossFile) // If it is unreadable, every loss counts as new.
	known := strings.Fields(string(text))
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, s.incomplete))))
	if slices.Equal(all, known) {
		return nil
	}
	s.lastLoss = time.Now()
	return s.replaceSmall(lossFile, []byte(strings.Join(all, "\n")+"\n"))
}

// indexedSizes reads the whole index, and returns the length that each segment needs to hold its
// live frames.
func (s *DB) indexedSizes() (map[uint64]uint64, error) {
	sizes := make(map[uint64]uint64)
	return sizes, guard(func() error {
		it, err := s.index.db.newIter(s.opt.Starting, &pebble.IterOptions{LowerBound: []byte{keyRecord}, UpperBound: []byte{keyRecord + 1}})
		if err != nil {
			return err
		}
		for ok := it.First(); ok; ok = it.Next() {
			r, err := decodeRecord(it.Value())
			if err != nil {
				return errors.Join(err, it.Close())
			}
			for _, e := range r.extents {
				sizes[e.segment] = max(sizes[e.segment], e.pos+frameSize(e.dataLen))
			}
		}
		return it.Close()
	})
}
