package engine

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// GetAll is like Get for several keys. It calls f with the result for each key in order, until f
// returns false. The function f must close the Snapshot, and may block.
//
// GetAll is fastest if the keys are sorted, because consecutive lookups then share the open tables
// and blocks of the index.
func (s *DB) GetAll(ctx context.Context, keys []Key, f func(i int, snap *Snapshot, err error) bool) {
	// Look for pending changes before reading the index. In the opposite order, a change that moves
	// into the index between the two steps would be missed.
	pending := make([]bool, len(keys))
	s.mu.Lock()
	closed := s.closed
	for i, key := range keys {
		pending[i] = s.overlay[key] != nil
	}
	s.mu.Unlock()
	var records []*record
	if !closed {
		records, _ = s.index.readAll(keys) // On an error, records is nil, and each key is read with Get.
	}
	get := func(i int) (*Snapshot, error) {
		if records == nil || pending[i] {
			return s.Get(ctx, keys[i])
		}
		if records[i] == nil {
			return nil, ErrNotFound
		}
		if snap, ok := s.snapshot(keys[i], records[i]); ok {
			return snap, nil
		}
		return s.Get(ctx, keys[i]) // Compaction has moved the record.
	}
	for i := range keys {
		if snap, err := get(i); !f(i, snap, err) {
			return
		}
	}
}

// readAll is like read for several keys, but uses one iterator. It returns nil after an error.
func (x *index) readAll(keys []Key) ([]*record, error) {
	records := make([]*record, len(keys))
	err := guard(func() error {
		it, err := x.db.newIter(context.Background(), &pebble.IterOptions{UseL6Filters: true})
		if err != nil {
			return err
		}
		for i := 0; i < len(keys) && err == nil; i++ {
			if it.SeekPrefixGE(recordKey(keys[i])) {
				records[i], err = decodeRecord(it.Value())
			} else {
				err = it.Error() // The next seek would clear the error.
			}
		}
		return errors.Join(err, it.Close())
	})
	if err != nil {
		return nil, err
	}
	return records, nil
}
