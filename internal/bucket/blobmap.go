package bucket

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
)

// blobMap maps blobs to values in about half the memory of a Go map, whose tables can be more than
// half empty. It divides the keys by their first bits into short sorted arrays. The zero value is
// an empty map.
type blobMap[V any] struct {
	shards map[uint16]blobShard[V]
	count  int
}

type blobShard[V any] struct {
	keys   []blobKey
	values []V
}

func (k blobKey) shard() uint16 { return binary.BigEndian.Uint16(k.sum[:]) >> 4 }

func compareKeys(a, b blobKey) int {
	return cmp.Or(bytes.Compare(a.sum[:], b.sum[:]), cmp.Compare(a.length, b.length))
}

func (m *blobMap[V]) search(key blobKey) (s blobShard[V], i int, found bool) {
	s = m.shards[key.shard()]
	i, found = slices.BinarySearchFunc(s.keys, key, compareKeys)
	return s, i, found
}

func (m *blobMap[V]) get(key blobKey) (value V, found bool) {
	s, i, found := m.search(key)
	if found {
		value = s.values[i]
	}
	return value, found
}

func (m *blobMap[V]) set(key blobKey, value V) {
	s, i, found := m.search(key)
	if found {
		s.values[i] = value
		return
	}
	if m.shards == nil {
		m.shards = make(map[uint16]blobShard[V])
	}
	m.shards[key.shard()] = blobShard[V]{insertTightly(s.keys, i, key), insertTightly(s.values, i, value)}
	m.count++
}

// insertTightly is like slices.Insert, but grows a full slice only to the allocator's next size.
func insertTightly[T any](s []T, i int, value T) []T {
	if len(s) == cap(s) {
		return slices.Concat(s[:i], []T{value}, s[i:])
	}
	return slices.Insert(s, i, value)
}

func (m *blobMap[V]) delete(key blobKey) {
	s, i, found := m.search(key)
	if !found {
		return
	}
	m.count--
	if len(s.keys) == 1 {
		delete(m.shards, key.shard())
	} else {
		m.shards[key.shard()] = blobShard[V]{slices.Delete(s.keys, i, i+1), slices.Delete(s.values, i, i+1)}
	}
}

// all is an iterator over the entries, in no particular order.
func (m *blobMap[V]) all(yield func(blobKey, V) bool) {
	for _, s := range m.shards {
		for i, key := range s.keys {
			if !yield(key, s.values[i]) {
				return
			}
		}
	}
}
