package blobcache

import (
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
)

// Digests returns the blobs that are in the cache, in no particular order.
func (c *Cache) Digests() []digest.Digest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.entries))
}

// Remove deletes the file of a blob, unless the blob is being read.
func (c *Cache) Remove(d digest.Digest) {
	c.mu.Lock()
	defer c.unlock()
	if e := c.entries[d]; e != nil && e.idle != nil {
		c.unlistIdle(e)
		c.remove(e)
	}
}
