package mirror

import (
	"sync"
	"time"
)

// maxExpiring limits the number of entries in an expiringMap. Each entry takes a few hundred bytes. The limit is
// needed because tools that check for image updates can request thousands of tags per minute.
const maxExpiring = 10_000

// expiringMap is a map whose entries expire. The zero value is ready to use.
type expiringMap[T any] struct {
	mu      sync.Mutex
	entries map[string]expiringEntry[T]
}

type expiringEntry[T any] struct {
	value T
	until time.Time
}

func (n *expiringMap[T]) put(key string, value T, ttl time.Duration) {
	if ttl <= 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.entries) >= maxExpiring {
		for key, e := range n.entries {
			if len(n.entries) >= maxExpiring || time.Now().After(e.until) {
				delete(n.entries, key)
			}
		}
	}
	if n.entries == nil {
		n.entries = make(map[string]expiringEntry[T])
	}
	n.entries[key] = expiringEntry[T]{value, time.Now().Add(ttl)}
}

func (n *expiringMap[T]) get(key string) (value T, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, ok := n.entries[key]
	if !ok || time.Now().After(e.until) {
		return value, false
	}
	return e.value, true
}

func (n *expiringMap[T]) remove(key string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.entries, key)
}
