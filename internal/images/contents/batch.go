package contents

import (
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// On a busy server, each read waits its turn behind the requests of all clients. A scan gets its
// share by having many reads in flight. These limits bound its memory to that of store.BulkReads
// small records.
const (
	parallelBatches = 4
	batchSize       = store.BulkReads / parallelBatches
	// parallelItems is the concurrency within a batch, for the reads that only some items need,
	// such as those of an index's children.
	parallelItems = 8
)

// each calls f for the numbers from 0 to n-1, up to limit at once, and stops at the first error.
func (c *Table) each(ctx context.Context, n, limit int, f func(ctx context.Context, i int) error) error {
	var next atomic.Int64
	work := func(ctx context.Context) error {
		for ctx.Err() == nil {
			i := int(next.Add(1)) - 1
			if i >= n {
				return nil
			}
			if err := f(ctx, i); err != nil {
				return err
			}
		}
		return context.Cause(ctx)
	}
	if n <= 1 || c.opt.Sequential {
		return work(ctx)
	}
	g, ctx := errgroup.WithContext(ctx)
	for range min(n, limit) {
		g.Go(func() error { return work(ctx) })
	}
	return g.Wait()
}

func (c *Table) inBatches(ctx context.Context, items []unread, read func(context.Context, []unread) error) error {
	batches := slices.Collect(slices.Chunk(items, batchSize))
	return c.each(ctx, len(batches), parallelBatches, func(ctx context.Context, i int) error {
		if c.batches.Acquire(ctx, 1) != nil {
			return context.Cause(ctx)
		}
		defer c.batches.Release(1)
		return read(ctx, batches[i])
	})
}

// eachManifest reads the records of manifests as a batch. It calls f concurrently for the small
// ones, and holds only one large manifest at a time.
func (c *Table) eachManifest(ctx context.Context, keys []string, f func(ctx context.Context, i int, rec *format.Record) error) error {
	const maxSmall = 32 << 10
	ctx, release := store.AsWorker(ctx)
	defer release()
	records := make([]*format.Record, len(keys))
	var small []int
	err := c.store.DB().Records().EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		if rec != nil && rec.Size() > maxSmall {
			return f(ctx, i, rec)
		}
		records[i] = rec
		small = append(small, i)
		return nil
	})
	if err != nil {
		return err
	}
	return c.each(ctx, len(small), parallelItems, func(ctx context.Context, n int) error {
		return f(ctx, small[n], records[small[n]])
	})
}
