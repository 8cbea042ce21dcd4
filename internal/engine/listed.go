package engine

import (
	"context"
	"encoding/binary"
)

// An iterator over the index already has the entry of each key, but that entry may have become
// stale since the iterator was opened. The code below lets Iterate recognize and use the entries
// that are still current, because looking each key up again would take most of the iteration's
// time.

// lastChanges holds the sequence number of the most recent change to each key since Open. To save
// memory, many keys share one element, so the number may belong to a later change of another key.
type lastChanges [1 << 10]uint64

func (c *lastChanges) of(key *Key) *uint64 { return &c[int(binary.LittleEndian.Uint16(key[:]))%len(c)] }

// flushToIndex is like flush, but returns a sequence number up to which all changes are in the
// index. If the store is read-only after a disk error, it returns 0 and no error.
func (s *DB) flushToIndex(ctx context.Context) (indexed uint64, err error) {
	s.mu.Lock()
	indexed = s.seq
	s.mu.Unlock()
	err = s.flush(ctx)
	if s.failure() != nil {
		return 0, nil
	}
	return indexed, err
}

// getListed is like Get, but avoids the index lookup if the key has not changed since an iterator
// read "entry", the key's encoded index entry. The index must have contained all changes up to the
// sequence number "indexed" when the iterator was opened.
func (s *DB) getListed(ctx context.Context, key Key, entry []byte, indexed uint64) (*Snapshot, error) {
	s.mu.Lock()
	current := !s.closed && *s.lastChanges.of(&key) <= indexed
	s.mu.Unlock()
	if current {
		if r, err := decodeRecord(entry); err == nil {
			if snap, ok := s.snapshot(key, r); ok {
				return snap, nil
			}
		}
	}
	return s.Get(ctx, key)
}
