package mirrorcache

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	// pullDelay is how long pull times are buffered, so that they can be stored in one batch.
	pullDelay = time.Second
	// enforceInterval is how often a cache enforces its limits on space and age.
	enforceInterval = timescale.Hour / 6
	// diskInterval is how often a cache checks the free disk space.
	diskInterval = 5 * time.Second
	// lastPullsTimeout limits how long storing the pull times may delay a shutdown.
	lastPullsTimeout = 3 * time.Second
)

// Start enforces the limits of the cache in the background, and frees space when the disk is nearly
// full. The returned function stop ends the background work and waits for it.
func (c *Cache) Start() (stop func()) {
	if c == nil {
		return func() {}
	}
	return loop.Start(context.Background(), func(ctx context.Context) {
		c.run(ctx)
		ctx, cancel := context.WithTimeout(context.Background(), lastPullsTimeout)
		defer cancel()
		_ = c.storePulls(ctx) // on failure, eviction merely does not know about the latest pulls
	})
}

func (c *Cache) run(ctx context.Context) {
	disk, limits := time.NewTicker(diskInterval), time.NewTimer(0)
	defer disk.Stop()
	defer limits.Stop()
	var freed time.Time // the time of the last eviction for lack of disk space
	eviction := func(cause string) *task.Task { return c.records.Tasks().TaskFor("mirror-eviction", cause) }
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.pulled:
			if sleep.For(ctx, pullDelay) != nil {
				return
			}
			c.records.Tasks().TaskFor("pull-times", "mirror").Report(ctx, c.storePulls(ctx))
		case <-c.disk.wake:
			if demand := c.newDemand(); demand > 0 {
				eviction("disk").Report(ctx, c.free(ctx, demand))
				freed = time.Now()
			}
		case <-disk.C:
			// Wait for gc.ReclaimDelay between evictions, because the space of evicted images does
			// not become free immediately.
			if demand := c.demand(); demand > 0 && time.Since(freed) > gc.ReclaimDelay {
				eviction("disk").Report(ctx, c.free(ctx, demand))
				freed = time.Now()
			} else if demand == 0 {
				eviction("disk").Skip()
			}
		case <-limits.C:
			eviction("limits").Report(ctx, c.enforce(ctx))
			limits.Reset(enforceInterval)
		}
	}
}

// enforce evicts images that have not been pulled for too long, and then evicts as many further
// images as needed to meet the space limit.
func (c *Cache) enforce(ctx context.Context) error {
	if c.store.Now().Before(images.ClockFloor) {
		// The system clock shows an impossibly early time, so it has not been set yet.
		return nil
	}
	if err := c.compare(ctx); err != nil {
		return err
	}
	isPaused := c.limits.IsPaused != nil && c.limits.IsPaused(ctx)
	if c.limits.Keep != nil && !isPaused {
		expired := func(repository string, unused time.Duration) bool {
			keep := c.limits.Keep(repository)
			return keep > 0 && unused > keep
		}
		err := c.withLock(ctx, func() error {
			_, err := c.evict(ctx, eviction{bytes: math.MaxInt64, expired: expired, by: "(mirror.keep)"})
			return err
		})
		if err != nil {
			return err
		}
	}
	if c.limits.Space == 0 {
		_, err := c.size(ctx)
		return err
	}
	if err := c.shrink(ctx); !errors.Is(err, ErrNoSpace) {
		return err
	}
	return nil
}
