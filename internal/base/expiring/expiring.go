// Package expiring provides a bounded map whose entries expire.
package expiring

import (
	"sync"
	"time"
)

// maxEntries limits the number of entries in a Map. Each entry takes a few hundred bytes. The limit
// is needed because the keys can come from client requests: for example, tools that check for image
// updates can ask the pull-through cache for thousands of tags per minute.
const maxEntries = 10_000

// Map is a map whose entries expire. The zero value is ready to use.
type Map[T any] struct {
	mu      sync.Mutex
	entries map[string]entry[T]
}

type entry[T any] struct {
	value T
	until time.Time
}

// Put stores a value that expires after ttl. If the map is full, Put evicts an arbitrary entry and
// all expired entries.
func (n *Map[T]) Put(key string, value T, ttl time.Duration) {
	if ttl <= 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.entries) >= maxEntries {
		for key, e := range n.entries {
			if len(n.entries) >= maxEntries || time.Now().After(e.until) {
				delete(n.entries, key)
			}
		}
	}
	if n.entries == nil {
		n.entries = make(map[string]entry[T])
	}
	n.entries[key] = entry[T]{value, time.Now().Add(ttl)}
}

// Get returns the value of a key, unless it has expired.
func (n *Map[T]) Get(key string) (value T, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, ok := n.entries[key]
	if !ok || time.Now().After(e.until) {
		return value, false
	}
	return e.value, true
}

// IsEmpty reports whether all entries have expired.
func (n *Map[T]) IsEmpty() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.entries {
		if !time.Now().After(e.until) {
			return false
		}
	}
	return true
}

// Remove removes a key.
func (n *Map[T]) Remove(key string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.entries, key)
}

// Clear removes all entries.
func (n *Map[T]) Clear() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.entries)
}
