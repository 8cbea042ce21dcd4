package blobcache

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const yieldInterval = 250 * time.Millisecond

// YieldSpace keeps the cache from filling its disk, until ctx ends. It lowers the cache's limit
// whenever the disk's spare space, in bytes, is too small for that limit.
func (c *Cache) YieldSpace(ctx context.Context, spare func() int64) {
	c.mu.Lock()
	configured := c.limit
	c.mu.Unlock()
	for err := ctx.Err(); err == nil && configured > 0; err = sleep.For(ctx, yieldInterval) {
		room := spare()
		c.mu.Lock()
		c.limit = max(0, c.bytes+min(room, configured-c.bytes))
		for c.bytes > c.limit && c.idle.Len() > 0 {
			c.removeOldest()
		}
		c.unlock()
	}
}
