package blobcache

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

const yieldInterval = 250 * time.Millisecond

// YieldSpace keeps the cache from filling its disk, until ctx ends. The function spare returns how
// many more bytes the disk can spare. Whenever that is too little for the configured size of the
// cache, YieldSpace lowers the cache's limit, and removes idle entries.
func (c *Cache) YieldSpace(ctx context.Context, spare func() int64) {
	c.mu.Lock()
	configured := c.limit
	c.mu.Unlock()
	if configured <= 0 {
		return
	}
	for range loop.NowAndEvery(ctx, yieldInterval) {
		room := spare()
		c.mu.Lock()
		c.limit = max(0, c.bytes+min(room, configured-c.bytes))
		for c.bytes > c.limit && c.idle.Len() > 0 {
			c.removeOldest()
		}
		c.unlock()
	}
}
