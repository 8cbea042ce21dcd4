package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"sync"
)

// maxCached is the maximum number of entries in a secretCache.
const maxCached = 4096

// secretCache maps secrets to values. It stores only the HMACs of the secrets, not the secrets
// themselves. Each cache generates its own random HMAC key.
type secretCache[V any] struct {
	secret [32]byte

	mu     sync.Mutex
	values map[sum]V
}

type sum [sha256.Size]byte

func newSecretCache[V any]() *secretCache[V] {
	m := &secretCache[V]{values: make(map[sum]V)}
	_, _ = rand.Read(m.secret[:]) // never fails
	return m
}

// sum returns the cache key for a list of strings.
func (m *secretCache[V]) sum(texts ...string) sum {
	h := hmac.New(sha256.New, m.secret[:])
	for _, t := range texts {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(t))))
		h.Write([]byte(t))
	}
	return sum(h.Sum(nil))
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
