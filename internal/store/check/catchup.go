package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// parallelCatchUps limits the concurrent comparisons. Each can hold a chunk in memory.
	parallelCatchUps = 8
	// comparisonCost is the least number of bytes that a comparison counts against the rate limit.
	comparisonCost = 32 << 10
)

// CatchUp copies the writes that groups have missed, and clears their marks (quorum.GapMarks) if no
// gap remains. Without marks, it does nothing. It fails unless all groups are healthy. The function
// throttle is used as Options.Throttle.
//
// Unlike Checker.Sync, it is safe to run unattended, because it only repeats writes that another
// group has executed. It repairs no damage, and reads no chunk that every group has.
func CatchUp(ctx context.Context, s *store.Records, throttle func(context.Context, int) error) error {
	marks, err := s.Groups().GapMarks(ctx)
	if err != nil {
		return err
	}
	if len(marks) == 0 {
		return nil
	}
	// Read repair would write without the precautions of catchUp.copyDifferences.
	opt := s.Options()
	opt.NoRepair = true
	opt.Clock = s.Groups().Clock
	view, err := store.New(s.Groups().Store, opt)
	if err != nil {
		return err
	}
	defer func() { _ = view.Close() }()
	c := &catchUp{Checker: NewChecker(view, Options{Repair: true, Throttle: throttle})}
	if err := c.run(ctx); err != nil {
		return withRemedy(err)
	}
	return s.Groups().ClearGapMarks(ctx, marks)
}

// withRemedy adds to the error of a pass what lets the next pass succeed.
func withRemedy(err error) error {
	switch {
	case errors.Is(err, kv.ErrDegraded):
		return err // It names its own remedy.
	case kv.IsRejected(err):
		return fmt.Errorf(`%w; restart that group's server, check its disk, and run "scrub"`, err)
	case kv.IsDamage(err):
		return fmt.Errorf(`%w; run "repair"`, err)
	case kv.IsNoSpace(err):
		return fmt.Errorf("%w; free space on that group's disk", err)
	case kv.RefusesWrites(err):
		return fmt.Errorf("%w; check that group's disk, and restart its server", err)
	}
	return err
}

// catchUp is one pass of CatchUp.
type catchUp struct {
	*Checker
	damage      error // the first unreadable replica, which must not stop the pass
	firstDamage sync.Once
}

func (c *catchUp) run(ctx context.Context) error {
	if err := c.groups.CheckHealthy(ctx); err != nil {
		return err
	}
	if err := c.LoadTrash(ctx); err != nil {
		return err
	}
	census, err := c.Count(ctx, nil)
	if err != nil {
		return err
	}
	census.Bytes = 0 // Each slice costs the servers a scan, and most bytes are not read.
	for i := range census.Slices() {
		if err := c.copySlice(ctx, Slices(i, census.Slices())); err != nil {
			return err
		}
		if err := c.groups.CheckHealthy(ctx); err != nil {
			return err
		}
	}
	return c.damage
}

func (c *catchUp) copySlice(ctx context.Context, r kv.Range) error {
	list, err := c.list(ctx, r, kv.RequireAllNodes, nil)
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(parallelCatchUps)
	for _, s := range slices.DeleteFunc(list, c.canSkip) {
		all.Go(func() error {
			err := c.copyValue(ctx, s)
			if kv.IsUnreadable(err) {
				c.firstDamage.Do(func() { c.damage = fmt.Errorf("one %s is unreadable: %w", s.Kind(), err) })
				return nil
			}
			return err
		})
	}
	return all.Wait()
}

// canSkip reports whether the listing shows that there is nothing to copy.
func (c *catchUp) canSkip(s *Copies) bool {
	switch {
	case s.Kind() == format.RecordBallot:
		return true // A ballot is the vote of one group.
	case s.Kind() == format.RecordChunk:
		return len(c.holders(s)) == len(c.groups.IDs)
	case format.IsLog(s.flags()):
		return false // Replicas of equal size and age can lack different entries.
	}
	return !slices.ContainsFunc(s.copies, func(f kv.RecordInfo) bool { return f != s.copies[0] })
}

func (c *catchUp) copyValue(ctx context.Context, s *Copies) error {
	if err := c.Throttle(ctx, max(int(s.Size()), comparisonCost)); err != nil {
		return err
	}
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return nil
	case err != nil:
		return err
	case s.Kind() == format.RecordChunk:
		return c.copyChunk(ctx, s, n)
	case s.Kind() == format.RecordCursor:
		_, err := c.syncSmallRecord(ctx, n.Key, s) // An outdated cursor only repeats work.
		return err
	case format.IsLog(s.flags()):
		return c.copyDifferences(ctx, n.Key, func() (differences, error) { return c.compareLog(ctx, n, s.flags()) })
	}
	return c.copyDifferences(ctx, n.Key, func() (differences, error) { return c.compareRecord(ctx, n.Path) })
}

// copyChunk copies a chunk that a record refers to, or that a running upload has sent.
func (c *catchUp) copyChunk(ctx context.Context, s *Copies, n store.Name) error {
	wasReferenced, err := c.isReferenced(ctx, n)
	mayBeUploading := c.inFlight[n.Extent] && !c.inTrash(n.Extent)
	if err != nil {
		return err
	}
	if !wasReferenced && !mayBeUploading {
		return nil
	}
	holders := c.holders(s)
	var chunk kv.Value
	for _, g := range holders {
		if chunk, err = c.groups.ReadChunk(ctx, g, n.Extent, n.Number, n.Size); err == nil {
			break
		}
		err = fmt.Errorf("group %d: %w", g, err)
	}
	if kv.IsNotFound(err) {
		return nil // The chunk was removed after the listing.
	}
	if err != nil {
		return err
	}
	defer chunk.Release()
	for _, g := range c.groups.IDs {
		if slices.Contains(holders, g) {
			continue
		}
		if err := c.write(ctx, g, n.Key, kv.Write{Data: [][]byte{chunk.Data}, Timestamp: s.newest(), Flags: format.FlagsChunk}); err != nil {
			return err
		}
	}
	return c.discardIfUnused(ctx, n)
}

// discardIfUnused follows the copy of a chunk, which may have undone its removal. No client can
// read such a chunk, but it must not stay on the disk. It is listed in the trash as a part of an
// upload, which is harmless if a record refers to it later.
func (c *catchUp) discardIfUnused(ctx context.Context, n store.Name) error {
	ctx, cancel := c.store.Detach(ctx)
	defer cancel()
	if isReferenced, err := c.isReferenced(ctx, n); err == nil && isReferenced {
		return nil
	}
	extent := format.Extent{ID: n.Extent, Chunk: 1, Size: uint64(n.Number + 1)} // Only the number of chunks matters.
	content := format.Content{ID: n.Content, Extents: []format.Extent{extent}}
	return c.store.AddTrash(ctx, format.TrashEntry{Content: content, Paths: []string{n.Path}, Sent: c.store.Now()})
}

func (c *catchUp) isReferenced(ctx context.Context, chunk store.Name) (bool, error) {
	needed, _, err := c.store.Needed(ctx, chunk.Content, []string{chunk.Path})
	return needed[chunk.Extent], err
}

// write also succeeds if the group has received a newer version meanwhile.
func (c *catchUp) write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if err := c.groups.Store.Write(ctx, group, key, w); err != nil && !kv.IsConflict(err) {
		return fmt.Errorf("group %d: %w", group, err)
	}
	return nil
}
