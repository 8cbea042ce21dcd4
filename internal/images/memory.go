package images

import (
	"hash/crc32"
	"sync/atomic"
)

// memory is a direct-mapped cache: storing a key evicts any other key that hashes to the same slot. The zero value
// is an empty cache.
type memory[V any] [4096]atomic.Pointer[remembered[V]]

type remembered[V any] struct {
	key   string
	value V
}

func (m *memory[V]) place(key string) *atomic.Pointer[remembered[V]] {
	return &m[crc32.ChecksumIEEE([]byte(key))%uint32(len(m))]
}

// get returns the cached value of a key, or the zero value.
func (m *memory[V]) get(key string) (value V) {
	if p := m.place(key).Load(); p != nil && p.key == key {
		return p.value
	}
	return value
}

func (m *memory[V]) set(key string, value V) { m.place(key).Store(&remembered[V]{key, value}) }
