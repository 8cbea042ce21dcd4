package engine

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// Iterate calls f for each record with from <= key <= to, in key order. The iteration is not
// atomic, so it may or may not see concurrent changes. The Snapshot passed to f is valid only until
// f returns.
func (s *DB) Iterate(ctx context.Context, from, to Key, f func(Key, *Snapshot) error) error {
	indexed, err := s.flushToIndex(ctx)
	if err != nil {
		return err
	}
	upper := append(recordKey(to), 0)
	it, err := s.index.db.newIter(ctx, &pebble.IterOptions{LowerBound: recordKey(from), UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { _ = it.Close() }() // the iterator's error is returned below
	for it.First(); it.Valid(); it.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		var key Key
		copy(key[:], it.Key()[1:])
		snap, err := s.getListed(ctx, key, it.Value(), indexed)
		if errors.Is(err, ErrNotFound) {
			continue // the record was deleted in the meantime
		}
		if err != nil {
			return err
		}
		err = f(key, snap)
		snap.Close()
		if err != nil {
			return err
		}
	}
	return indexError(it.Error())
}

// Stats describes a store.
type Stats struct {
	Records   int64
	Segments  int
	LiveBytes int64 // bytes used by records
	FileBytes int64 // total size of segments
	FreeBytes int64 // free space in the file system
	DiskBytes int64 // size of the file system
	Copied    int64 // bytes written by compaction since Open
	ReadOnly  error // why the store is read-only; nil if it is writable
}

// Stats returns the current statistics.
func (s *DB) Stats() Stats {
	st := Stats{Copied: s.copied.Load(), ReadOnly: s.failure()}
	s.mu.Lock()
	st.Records, st.Segments = s.records, len(s.segments)
	for _, n := range s.live {
		st.LiveBytes += n
	}
	for _, g := range s.segments {
		st.FileBytes += int64(g.end)
	}
	s.mu.Unlock()
	if du, err := s.opt.FS.GetDiskUsage(s.dir); err == nil {
		st.FreeBytes, st.DiskBytes = int64(du.AvailBytes), int64(du.TotalBytes)
	}
	return st
}
