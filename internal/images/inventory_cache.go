package images

import (
	"context"
	"hash/maphash"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// inventoryMemory is the capacity of an inventoryCache in bytes. It holds about 300,000 images.
	inventoryMemory = 64 << 20
	// These estimates, in bytes, include the overhead of maps and of the allocator.
	cachedListSize  = 512
	cachedEntrySize = 72
	// maxInventoryAge limits how long a change goes unnoticed if it leaves the list alone, as
	// damage or an interrupted deletion does. Followers compare unchanged repositories equally
	// often.
	maxInventoryAge = 24 * time.Hour
)

// inventoryCache holds what Store.Inventory has read from the records of each list. It evicts at
// random, because followers visit repositories in a cycle, which is the worst case for LRU.
type inventoryCache struct {
	capacity int64 // in bytes

	mu    sync.Mutex
	lists map[string]listValues
	size  int64
}

// listValue is what an inventory needs from a record.
type listValue struct {
	digest digest.Digest    // the target of a tag, or the subject of a manifest
	rank   format.Timestamp // of an imported tag, or 0
}

// listValues holds a value for each entry of a list. It is immutable once it is cached.
type listValues struct {
	byEntry map[uint64]listValue // by hashEntry
	since   time.Time            // when the oldest value was read
	size    int64
}

func (v *listValues) add(entry uint64, value listValue) {
	v.byEntry[entry] = value
	v.size += cachedEntrySize + int64(len(value.digest))
}

var entrySeed = maphash.MakeSeed()

func hashEntry(e *format.ListEntry) uint64 {
	var buffer [128]byte
	return maphash.Bytes(entrySeed, e.Append(buffer[:0]))
}

// get returns the values of a list, or none if they have expired.
func (c *inventoryCache) get(list string, now time.Time) listValues {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v, ok := c.lists[list]; ok && now.Sub(v.since).Abs() < maxInventoryAge {
		return v
	}
	return listValues{since: now}
}

func (c *inventoryCache) put(list string, v listValues) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(list)
	if v.size > c.capacity {
		return
	}
	for other := range c.lists {
		if c.size+v.size <= c.capacity {
			break
		}
		c.remove(other)
	}
	c.lists[list] = v
	c.size += v.size
}

// remove requires c.mu.
func (c *inventoryCache) remove(list string) {
	c.size -= c.lists[list].size
	delete(c.lists, list)
}

func newInventoryCache(capacity int64) *inventoryCache {
	return &inventoryCache{capacity: capacity, lists: make(map[string]listValues)}
}

// listedRecords describes the records that a list names.
type listedRecords struct {
	listKey string
	list    *store.List
	key     func(name string) string // returns "" to skip an entry
	value   func(name string, rec *format.Record) (listValue, error)
}

// readValues returns the value of each listed record, by name, unless it has no digest. It reads
// only the records whose list entries have changed, because a push renews the entry before the
// record.
func (s *Store) readValues(ctx context.Context, cache *inventoryCache, l listedRecords) (map[string]listValue, error) {
	old := cache.get(l.listKey, s.Now())
	next := listValues{byEntry: make(map[uint64]listValue, l.list.Len()), since: old.since, size: cachedListSize}
	values := make(map[string]listValue)
	found := func(name string, value listValue) {
		if value.digest != "" {
			values[name] = value
		}
	}
	var changed []string
	for e := range l.list.All() {
		hash := hashEntry(&e)
		if value, ok := old.byEntry[hash]; ok {
			next.add(hash, value)
			found(e.Name, value)
		} else if l.key(e.Name) != "" {
			changed = append(changed, e.Name)
		}
	}
	err := s.eachRecord(ctx, changed, l.key, func(name string, rec *format.Record) error {
		value, err := l.value(name, rec)
		e, _ := l.list.Get(name)
		isSettled := !db.Pending(&e, rec) && rec.State == format.StateLive
		if isSettled {
			next.add(hashEntry(&e), value)
		}
		found(name, value)
		return err
	})
	if err != nil {
		return nil, err
	}
	cache.put(l.listKey, next)
	return values, nil
}
