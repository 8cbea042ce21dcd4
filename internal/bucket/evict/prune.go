package evict

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const pruneInterval = time.Minute

// PruneCache keeps removing the blobs that are no longer evicted from the cache, until ctx ends. A
// purge relies on this, because it runs in another process or on another machine.
func (o *Objects) PruneCache(ctx context.Context) {
	for sleep.For(ctx, pruneInterval) == nil {
		for _, d := range o.cache.Digests() {
			rec, err := o.store.BlobRecord(ctx, d)
			if err != nil && !images.IsLost(err) {
				break // The storage is unavailable, and the next pass tries again.
			}
			if !rec.Exists() || rec.Evicted == nil {
				o.cache.Remove(d)
			}
		}
	}
}
