package store

import (
	"context"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// RecordSet speeds up a poll that reads mostly the same records each time. It keeps the last result
// in memory. The zero value is ready, and safe for concurrent use.
type RecordSet struct {
	last atomic.Pointer[map[string]revisedRecord]
}

type revisedRecord struct {
	record   *format.Record
	revision uint64
}

// Read returns the current records with the given names, or nil for those that are missing. If the
// backend tracks revisions, it reads only the changed records. The caller must not modify them.
func (set *RecordSet) Read(ctx context.Context, s *Records, names []string) ([]*format.Record, error) {
	keys := make([]string, len(names))
	for i, name := range names {
		keys[i] = format.RecordKey(name)
	}
	// The revisions are read first, so that the next call notices a concurrent change.
	revisions, err := s.Revisions(ctx, keys...)
	if err != nil {
		return nil, err
	}
	var last map[string]revisedRecord
	if stored := set.last.Load(); stored != nil {
		last = *stored
	}
	records := make([]*format.Record, len(names))
	next := make(map[string]revisedRecord, len(names))
	for i, name := range names {
		records[i] = last[name].record
		if revisions[i] == 0 || revisions[i] != last[name].revision {
			if records[i], err = s.Read(ctx, name); err != nil {
				return nil, err
			}
		}
		next[name] = revisedRecord{records[i], revisions[i]}
	}
	set.last.Store(&next)
	return records, nil
}
