package evict

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// The capacity of a limiter is Options.Local divided by limiterShare.
const limiterShare = 8

// limiter limits the total size of the blobs that are being evicted at one time. An eviction first
// replaces a blob's record, and then removes its chunks. An interruption in between strands the
// chunks: they occupy the disk until the trash is emptied, more than an hour later.
type limiter struct {
	capacity int64 // bytes
	running  *semaphore.Weighted
}

func newLimiter(local int64) limiter {
	capacity := max(1, local/limiterShare)
	return limiter{capacity, semaphore.NewWeighted(capacity)}
}

// run calls evict as soon as the limit allows a blob of the given size in bytes. A blob that
// exceeds the limit is evicted on its own.
//
// A failed eviction may have stranded its chunks, so it keeps counting against the limit. After a
// failure, the caller must therefore cancel the calls that are waiting, and use a new limiter.
func (l limiter) run(ctx context.Context, size int64, evict func() error) error {
	weight := min(size, l.capacity)
	if err := l.running.Acquire(ctx, weight); err != nil {
		return err
	}
	if err := evict(); err != nil {
		return err
	}
	l.running.Release(weight)
	return nil
}
