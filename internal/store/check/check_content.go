package check

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// LoadTrash reads the trash logs, so that content that awaits removal is not reported as orphaned.
// It must be called before CheckRecord and CheckChunk.
func (c *Checker) LoadTrash(ctx context.Context) error {
	cursor, _, err := c.store.TrashCursor(ctx)
	if err != nil {
		return err
	}
	now := format.TrashHour(format.Timestamp(c.store.Options().Now().UnixNano()))
	trashed := make(map[format.ContentID]bool)
	inFlight := make(map[format.ContentID]bool)
	tombstones := make(map[string]bool)
	for h, err := range c.store.TrashHours(ctx, c.groups.Need, cursor, now+1) {
		if err != nil {
			return err
		}
		logs, err := c.store.ReadTrash(ctx, h, c.groups.Need)
		if err != nil {
			return err
		}
		for _, l := range logs {
			format.EachTrash(l.Value, func(e format.TrashEntry) {
				known := trashed
				if e.Sent > 0 {
					known = inFlight
				}
				known[e.Content.ID] = true
				for _, x := range e.Content.Extents {
					known[x.ID] = true
				}
				if e.Tombstone != "" {
					tombstones[e.Tombstone] = true
				}
			})
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trashed = trashed
	c.inFlight = inFlight
	c.tombstones = tombstones
	return nil
}

func (c *Checker) inTrash(id format.ContentID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trashed[id]
}

func (c *Checker) tombstoneInTrash(p string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tombstones[p]
}

// CheckChunk reports a chunk that neither a record nor the trash refers to. If repairs are enabled,
// it adds the chunk's extent (format.Extent) to the trash. That is safe, because emptying the trash
// checks for references again.
//
// CheckChunk finds the referring records through the owner logs (see format.Owners), and
// CheckRecord repairs those logs. CheckChunk must therefore be called only after CheckRecord has
// seen every record.
func (c *Checker) CheckChunk(ctx context.Context, s *Copies) (*Finding, error) {
	if s.Kind() != format.RecordChunk || !c.Old(s.newest()) {
		return nil, nil
	}
	if err := c.Throttle(ctx, format.ChunkHeader); err != nil {
		return nil, err
	}
	n, err := c.name(ctx, s)
	if errors.Is(err, store.ErrForeign) || errors.Is(err, format.ErrDamaged) {
		return nil, nil // skip the damaged chunk; the "scrub" command reports the damage
	}
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	_, known := c.needed[n.Extent]
	known = known || c.inFlight[n.Extent]
	c.mu.Unlock()
	if known {
		return nil, nil
	}
	needed, err := c.isNeeded(ctx, n)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	_, known = c.needed[n.Extent] // another chunk of the extent may have been checked in the meantime
	cachePut(&c.needed, n.Extent, needed)
	c.mu.Unlock()
	if needed || known {
		return nil, nil
	}
	count, err := c.countChunks(ctx, n)
	if err != nil {
		return nil, err
	}
	f := Finding{Problem: "orphaned content", Path: n.Path, Key: format.ChunkKey(n.Extent, 0), Detail: fmt.Sprintf("%d chunks that no record needs", count), Remedy: RemedyRepair}
	f = c.Repair(f, func() error {
		// The extent's real size is unknown, but removing it requires only the number of chunks. So
		// describe it as "count" chunks of one byte each.
		lost := format.Extent{ID: n.Extent, Chunk: 1, Size: uint64(count)}
		return c.store.AddTrash(ctx, format.TrashEntry{Timestamp: c.groups.Clock.Next(), Content: format.Content{ID: n.Content, Extents: []format.Extent{lost}}, Paths: []string{n.Path}})
	})
	return &f, nil
}

// isNeeded reports whether a record or the trash refers to a chunk's extent. It also returns true
// if damaged data makes the answer impossible to determine.
func (c *Checker) isNeeded(ctx context.Context, n store.Name) (bool, error) {
	if c.inTrash(n.Extent) {
		return true, nil
	}
	needed, _, err := c.store.Needed(ctx, n.Content, []string{n.Path})
	if kv.IsUnreadable(err) {
		return true, nil
	}
	return needed[n.Extent], err
}

// countChunks returns the number of chunks in the extent of chunk n, which must exist. It finds the
// last chunk by exponential search.
func (c *Checker) countChunks(ctx context.Context, n store.Name) (int, error) {
	count := n.Number + 1
	for step := 1; step > 0; {
		there, err := c.exists(ctx, format.ChunkKey(n.Extent, count+step-1))
		if err != nil {
			return 0, err
		}
		if there {
			count += step
			step *= 2
		} else {
			step /= 2
		}
	}
	return count, nil
}

// exists reports whether any group has a key.
func (c *Checker) exists(ctx context.Context, key string) (bool, error) {
	for _, g := range c.groups.IDs {
		v, err := c.groups.Store.Read(ctx, g, key, 0, 1)
		v.Release()
		if err == nil || kv.IsDamage(err) {
			return true, nil
		}
		if !kv.IsLost(err) {
			return false, err
		}
	}
	return false, nil
}
