package mirror

import (
	"sync"
	"time"
)

// maxExpiring limits the entries of an expiringMap, each a few hundred bytes.
// Tools that look for new images request thousands of tags per minute.
const maxExpiring = 10_000

// expiringMap is a map whose entries expire. The zero value is ready to use.
type expiringMap[T any] struct {
	mu sync.Mutex
	of map[string]expiringEntry[T]
}

type expiringEntry[T any] struct {
	what  T
	until time.Time
}

func (n *expiringMap[T]) put(key string, what T, last time.Duration) {
	if last <= 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.of) >= maxExpiring {
		for key, e := range n.of {
			if len(n.of) >= maxExpiring || time.Now().After(e.until) {
				delete(n.of, key)
			}
		}
	}
	if n.of == nil {
		n.of = make(map[string]expiringEntry[T])
	}
	n.of[key] = expiringEntry[T]{what, time.Now().Add(last)}
}

func (n *expiringMap[T]) get(key string) (what T, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, ok := n.of[key]
	if !ok || time.Now().After(e.until) {
		return what, false
	}
	return e.what, true
}

func (n *expiringMap[T]) remove(key string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.of, key)
}
