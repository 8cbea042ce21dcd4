package engine

import (
	"encoding/binary"
	"sync/atomic"
)

// recentRecords is a direct-mapped cache of index entries. The cache pays off because requests for
// the same record often follow each other.
type recentRecords [4096]atomic.Pointer[recentRecord]

type recentRecord struct {
	key    Key
	record *record // immutable; nil if the key does not exist
	void   bool    // the cache slot was invalidated, and holds no entry
}

// maxRecentExtents is the maximum number of extents that a cached record may have. Each extent
// takes 48 bytes of memory.
const maxRecentExtents = 256

func (r *recentRecords) slot(key *Key) *atomic.Pointer[recentRecord] {
	// Mix bytes from several parts of the key, because keys that are derived from each other may
	// differ in only a few bytes.
	n := binary.LittleEndian.Uint16(key[:]) ^ binary.LittleEndian.Uint16(key[30:]) ^ binary.LittleEndian.Uint16(key[62:])
	return &r[int(n)%len(r)]
}

// get returns the cached record for a key. On a cache miss, it loads the record with the function
// "read". It caches the result, unless the record has changed during that call or has too many
// extents (maxRecentExtents).
func (r *recentRecords) get(key Key, read func() (*record, error)) (*record, error) {
	place := r.slot(&key)
	old := place.Load()
	if old != nil && !old.void && old.key == key {
		return old.record, nil
	}
	rec, err := read()
	if err == nil && rec.isShort() {
		place.CompareAndSwap(old, &recentRecord{key: key, record: rec})
	}
	return rec, err
}

// peek looks up a key only in the cache; known is false on a cache miss. A nil record with known
// set means that the key does not exist.
func (r *recentRecords) peek(key *Key) (rec *record, known bool) {
	if c := r.slot(key).Load(); c != nil && !c.void && c.key == *key {
		return c.record, true
	}
	return nil, false
}

// changed stores the entry c in the cache after c was written to the index; err is the result of
// that write. If the write failed, or if the record has too many extents (maxRecentExtents),
// changed clears the key's cache slot instead.
func (r *recentRecords) changed(c *recentRecord, err error) {
	place := r.slot(&c.key)
	if err != nil || !c.record.isShort() {
		// Clear the slot with a new placeholder instead of nil, so that a concurrent
		// recentRecords.get notices the change and does not cache its stale result.
		c = &recentRecord{void: true}
	}
	place.Store(c)
}

func (r *record) isShort() bool { return r == nil || len(r.extents)+len(r.base) <= maxRecentExtents }
