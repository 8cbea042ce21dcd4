package gc

import (
	"cmp"
	"context"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Garbage is the size of unreferenced data that has not been removed yet.
// Replicas count once.
type Garbage struct {
	// Blobs and Bytes count blobs that no manifest refers to, except those pushed
	// within the last hour, and deleted manifests that can be restored. They are
	// removed after the grace period.
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// Trash is content that was removed but is kept for readers.
	Trash int64 `json:"trash"`
}

// Garbage measures the unreferenced data. It reads everything that was pushed or
// deleted within a grace period and writes nothing.
func (c *Collector) Garbage(ctx context.Context) (Garbage, error) {
	return c.garbage(ctx, maxSpaceBlobs, true)
}

// garbage measures unreferenced data in parts of about most checks. Unless all is set, it measures
// only the first part, and extrapolates.
func (c *Collector) garbage(ctx context.Context, most int, all bool) (Garbage, error) {
	pending := 0
	if err := c.eachPendingCheck(ctx, func(db.Check) error { pending++; return nil }); err != nil {
		return Garbage{}, err
	}
	w := &garbageSum{collection: &collection{Collector: c, now: c.opt.Now()}, parts: pending/most + 1}
	for part := range w.parts {
		if err := w.run(ctx, part); err != nil {
			return Garbage{}, err
		}
		if !all {
			w.found.Blobs *= w.parts
			w.found.Bytes *= int64(w.parts)
			break
		}
	}
	var err error
	w.found.Trash, err = c.records.Trash(ctx)
	return w.found, err
}

// garbageSum adds up garbage, one part of the blobs after the other to bound its
// memory.
type garbageSum struct {
	*collection
	parts int

	mu    sync.Mutex
	found Garbage
}

func (w *garbageSum) run(ctx context.Context, part int) error {
	known := make(map[blobID]bool)
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(32)
	err := w.eachPendingCheck(gctx, func(check db.Check) error {
		if check.Digest == "" {
			return nil
		}
		name := string(check.Digest)
		if check.Kind == db.CheckManifest {
			name = db.ManifestKey(check.Repository, check.Digest)
		}
		id, in := blobIDOf(name, w.parts)
		if in == part && !known[id] {
			known[id] = true
			g.Go(func() error { return w.add(gctx, check) })
		}
		return gctx.Err()
	})
	return cmp.Or(g.Wait(), err)
}

// maxConcurrentLists bounds memory: while a large registry is imported, a list has a
// hundred thousand checks.
const maxConcurrentLists = 4

// eachPendingCheck calls f with the checks that no run has executed yet, one at a
// time and in no particular order. Duplicates are possible.
func (c *Collector) eachPendingCheck(ctx context.Context, f func(db.Check) error) error {
	cursor, err := (&collection{Collector: c, now: c.opt.Now()}).readCursor(ctx)
	if err != nil {
		return err
	}
	lock := semaphore.NewWeighted(1) // f may take long
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentLists)
	for hour, err := range c.checkHours(gctx, c.records.Groups().Need, cursor.due+1, c.NextCheckHour()) {
		if err != nil {
			return cmp.Or(g.Wait(), err)
		}
		for shard := range db.CheckShards {
			g.Go(func() error {
				list, err := c.records.List(gctx, db.CheckList(hour, shard))
				if err != nil {
					return err
				}
				if lock.Acquire(gctx, 1) != nil {
					return gctx.Err()
				}
				defer lock.Release(1)
				for e := range list.All() {
					if gctx.Err() != nil {
						return gctx.Err()
					}
					if check, ok := db.ParseCheck(e.Name); ok {
						if err := f(check); err != nil {
							return err
						}
					}
				}
				return nil
			})
		}
	}
	return g.Wait()
}

// add counts the subject of a check.
func (w *garbageSum) add(ctx context.Context, check db.Check) error {
	if check.Kind == db.CheckManifest {
		rec, err := w.records.Read(ctx, db.ManifestKey(check.Repository, check.Digest))
		if err == nil && db.Restorable(rec) {
			w.count(0, rec.Size())
		}
		return err
	}
	rec, err := w.records.Read(ctx, db.BlobKey(check.Digest))
	if err != nil || !db.Alive(rec) && !db.Revivable(rec) || rec.Mtime.Time().Add(timescale.Hour).After(w.now) {
		return err
	}
	if needed, err := w.needed(ctx, check.Digest); err != nil || needed {
		return err
	}
	w.count(1, rec.Size())
	return nil
}

func (w *garbageSum) count(blobs int, bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found.Blobs += blobs
	w.found.Bytes += bytes
}

// needed reports whether a manifest of any repository refers to a blob, or may be
// about to.
func (w *garbageSum) needed(ctx context.Context, d digest.Digest) (bool, error) {
	members, err := w.records.List(ctx, db.MembersList(d))
	if err != nil {
		return false, err
	}
	for e := range members.ByAge() {
		if e.Dropped() {
			continue
		}
		rec, err := w.records.Read(ctx, db.MemberKey(e.Name, d))
		if err != nil {
			return false, err
		}
		if rec == nil || rec.State == format.StateTombstone {
			continue
		}
		if u, err := w.ManifestUses(ctx, e.Name, d); err != nil || u.Current+u.Pending != "" {
			return true, err
		}
	}
	return false, nil
}

const (
	// measureInterval is how often a registry measures garbage for its metrics.
	measureInterval = 6 * timescale.Hour
	// maxMeasured is about how many checks a measurement for the metrics reads.
	maxMeasured = 20_000
)

// measureGarbage updates the metrics if that is due.
func (c *Collector) measureGarbage(ctx context.Context) {
	now := c.opt.Now()
	if last := c.Stats().Measured; now.Sub(last).Abs() < measureInterval {
		return
	}
	found, err := c.garbage(ctx, maxMeasured, false)
	if err != nil {
		c.opt.Logger.Debug("cannot measure garbage", "error", err)
		return
	}
	c.stats.setGarbage(found, now)
}
