// Package memo provides a bounded cache for results that can be computed again.
package memo

import "sync"

// Cache maps keys to values, and is cleared completely when it is full. It is safe for concurrent
// use, and allocates nothing until the first Put.
type Cache[K comparable, V any] struct {
	// Capacity limits the sum of the weights that are passed to Put. The caller chooses the unit of
	// the weights, such as bytes. Capacity must be set before the first Put.
	Capacity int

	mu     sync.RWMutex
	values map[K]V
	weight int
}

// Get returns the value of a key.
func (c *Cache[K, V]) Get(key K) (value V, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	value, ok = c.values[key]
	return value, ok
}

// Put sets the value of a key, and adds weight to the total that Capacity limits. Replacing a value
// does not subtract the old value's weight from the total.
func (c *Cache[K, V]) Put(key K, value V, weight int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.values == nil || c.weight+weight > c.Capacity {
		c.values, c.weight = make(map[K]V), 0
	}
	c.values[key] = value
	c.weight += weight
}
