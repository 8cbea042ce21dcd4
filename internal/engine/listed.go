package engine

import (
	"context"
	"encoding/binary"
)

// This file saves Iterate a second index lookup for each key, which would take most of its time.
// The iterator already yields each key's index entry, but the entry is stale if the key has changed
// since the iterator was opened. Only the keys that may have changed are looked up again.

// lastChanges gives an upper bound for the sequence number of each key's last change since Open. It
// is a fixed-size hash table: many keys share one element, which holds the sequence number of the
// last change to any of them.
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

// getListed is like Get for a key that an iterator has returned. "entry" is the key's encoded index
// entry from that iterator. The iterator must include all changes up to the sequence number
// "indexed". If the key has not changed since then, getListed uses the entry instead of looking the
// key up again.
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
