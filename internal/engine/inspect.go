package engine

import (
	"cmp"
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
	return s.index.scan(ctx, from, to, func(key Key, entry []byte) error {
		snap, err := s.getListed(ctx, key, entry, indexed)
		if errors.Is(err, ErrNotFound) {
			return nil // the record was deleted in the meantime
		}
		if err != nil {
			return err
		}
		defer snap.Close()
		return f(key, snap)
	})
}

// scan calls f with the encoded index entry of each record with from <= key <= to, in key order.
// The entry is valid only until f returns. Each step of the iterator has its own guard, so that a
// panic in f is not mistaken for a damaged index.
func (x *index) scan(ctx context.Context, from, to Key, f func(key Key, entry []byte) error) (err error) {
	var it iterator
	err = guard(func() (err error) {
		it, err = x.db.newIter(ctx, &pebble.IterOptions{LowerBound: recordKey(from), UpperBound: append(recordKey(to), 0)})
		return err
	})
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, indexError(guard(it.Close))) }()
	for move := iterator.First; ; move = iterator.Next {
		var key Key
		var entry []byte
		var found bool
		err := guard(func() error {
			found = move(it)
			if !found {
				return indexError(it.Error())
			}
			copy(key[:], it.Key()[1:])
			entry = it.Value()
			return nil
		})
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := f(key, entry); err != nil {
			return err
		}
	}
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
