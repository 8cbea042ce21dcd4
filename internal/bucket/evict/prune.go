package evict

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const pruneInterval = time.Minute

// PruneCache periodically removes from the cache the blobs that have been deleted or are no longer
// evicted, until ctx ends. This is how purged content leaves the cache: a purge runs in another
// process or on another machine, so it cannot clear this cache itself.
func (o *Objects) PruneCache(ctx context.Context) {
	for range loop.Every(ctx, pruneInterval) {
		for _, d := range o.cache.Digests() {
			rec, err := o.store.BlobRecord(ctx, d)
			if err != nil && !images.IsLost(err) {
				break // The storage is unavailable, so try again after pruneInterval.
			}
			if !rec.Exists() || rec.Evicted == nil {
				o.cache.Remove(d)
			}
		}
	}
}
