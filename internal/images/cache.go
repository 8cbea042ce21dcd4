package images

import (
	"hash/crc32"
	"sync/atomic"
)

// directCache is a direct-mapped cache: storing a key evicts any other key that hashes to the same
// slot. The zero value is an empty cache.
type directCache[V comparable] [4096]atomic.Pointer[cacheEntry[V]]

type cacheEntry[V any] struct {
	key   string
	value V
}

func (m *directCache[V]) slot(key string) *atomic.Pointer[cacheEntry[V]] {
	return &m[crc32.ChecksumIEEE([]byte(key))%uint32(len(m))]
}

// get returns the cached value of a key, or the zero value.
func (m *directCache[V]) get(key string) (value V) {
	if p := m.slot(key).Load(); p != nil && p.key == key {
		return p.value
	}
	return value
}

func (m *directCache[V]) set(key string, value V) {
	slot := m.slot(key)
	if p := slot.Load(); p == nil || p.key != key || p.value != value {
		slot.Store(&cacheEntry[V]{key, value})
	}
}
