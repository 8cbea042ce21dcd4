package engine

import (
	"encoding/binary"
	"slices"
	"sync"
)

// recentRecords is a set-associative cache of index entries. The cache pays off because requests
// for the same record often follow each other. Full of records with few extents, it takes 4 MiB.
type recentRecords [4096]recentSet

type recentSet struct {
	mu      sync.Mutex
	entries []*recentRecord // at most recentWays, with the newest last
	changes uint64          // counts the changes of all keys that map to this set
}

type recentRecord struct {
	key    Key
	record *record // immutable; nil if the key does not exist
}

const (
	recentWays = 4
	// maxRecentExtents is the maximum number of extents that a cached record may have. Each extent
	// takes 48 bytes of memory.
	maxRecentExtents = 256
)

func (r *recentRecords) setOf(key *Key) *recentSet {
	// Mix bytes from several parts of the key, because keys that are derived from each other may
	// differ in only a few bytes.
	n := binary.LittleEndian.Uint16(key[:]) ^ binary.LittleEndian.Uint16(key[30:]) ^ binary.LittleEndian.Uint16(key[62:])
	return &r[int(n)%len(r)]
}

// get returns the cached record for a key. On a cache miss, it loads the record with the function
// "read". It caches the result, unless the record may have changed during that call or has too many
// extents (maxRecentExtents).
func (r *recentRecords) get(key Key, read func() (*record, error)) (*record, error) {
	set := r.setOf(&key)
	cached, changes := set.find(&key)
	if cached != nil {
		return cached.record, nil
	}
	rec, err := read()
	set.mu.Lock()
	defer set.mu.Unlock()
	if err == nil && rec.isShort() && set.changes == changes {
		set.put(&recentRecord{key: key, record: rec})
	}
	return rec, err
}

// peek looks up a key only in the cache; known is false on a cache miss. A nil record with known
// set means that the key does not exist.
func (r *recentRecords) peek(key *Key) (rec *record, known bool) {
	if cached, _ := r.setOf(key).find(key); cached != nil {
		return cached.record, true
	}
	return nil, false
}

// changed stores the entry c in the cache after c was written to the index; err is the result of
// that write. If the write failed, or if the record has too many extents (maxRecentExtents),
// changed removes the key from the cache instead.
func (r *recentRecords) changed(c *recentRecord, err error) {
	set := r.setOf(&c.key)
	set.mu.Lock()
	defer set.mu.Unlock()
	set.changes++
	if err == nil && c.record.isShort() {
		set.put(c)
	} else {
		set.remove(&c.key)
	}
}

func (s *recentSet) find(key *Key) (_ *recentRecord, changes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, entry := range s.entries {
		if entry.key == *key {
			return entry, s.changes
		}
	}
	return nil, s.changes
}

// put adds an entry, and evicts the oldest one if the set is full. The caller holds s.mu.
func (s *recentSet) put(entry *recentRecord) {
	s.remove(&entry.key)
	if len(s.entries) == recentWays {
		s.entries = slices.Delete(s.entries, 0, 1)
	}
	s.entries = append(s.entries, entry)
}

// remove drops the entry of a key. The caller holds s.mu.
func (s *recentSet) remove(key *Key) {
	s.entries = slices.DeleteFunc(s.entries, func(entry *recentRecord) bool { return entry.key == *key })
}

func (r *record) isShort() bool { return r == nil || len(r.extents)+len(r.base) <= maxRecentExtents }
