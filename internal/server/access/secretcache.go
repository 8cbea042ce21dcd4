package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"sync"
)

// maxCached is the maximum number of entries in a secretCache.
const maxCached = 4096

// secretCache maps secrets to values. It stores only the HMACs of the secrets, not the secrets
// themselves. Each cache generates its own random HMAC key.
type secretCache[V any] struct {
	macs sync.Pool // of hash.Hash; a new HMAC costs more than a short message

	mu     sync.Mutex
	values map[sum]V
}

type sum [sha256.Size]byte

func newSecretCache[V any]() *secretCache[V] {
	m := &secretCache[V]{values: make(map[sum]V)}
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // never fails
	m.macs.New = func() any { return hmac.New(sha256.New, key) }
	return m
}

// sum returns the cache key for a list of strings.
func (m *secretCache[V]) sum(texts ...string) sum {
	const usualSize = 128
	message := make([]byte, 0, usualSize)
	for _, t := range texts {
		message = append(binary.BigEndian.AppendUint64(message, uint64(len(t))), t...)
	}
	mac := m.macs.Get().(hash.Hash)
	defer m.macs.Put(mac)
	defer mac.Reset()
	mac.Write(message)
	return sum(mac.Sum(message[:0]))
}

func (m *secretCache[V]) get(at sum) (V, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.values[at]
	return v, ok
}

// put stores a value. If the cache is full, put clears it first, which is safe because every entry
// can be verified again.
func (m *secretCache[V]) put(at sum, v V) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.values) >= maxCached {
		clear(m.values)
	}
	m.values[at] = v
}
