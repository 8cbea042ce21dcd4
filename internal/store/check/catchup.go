package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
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
// gap remains. It also heals the damaged replicas that it finds, or that reads have reported.
// Without marks or reports, it does nothing. It fails unless all groups are healthy. The function
// throttle is used as Options.Throttle.
//
// Unlike Checker.Sync, it is safe to run unattended, because it only repeats writes that an intact
// replica has, and heals only if the intact replicas have every acknowledged write.
func CatchUp(ctx context.Context, s *store.Records, throttle func(context.Context, int) error) error {
	marks, err := s.Groups().GapMarks(ctx)
	if err != nil {
		return err
	}
	keys, err := s.ReportedKeys(ctx)
	if err != nil {
		return err
	}
	if len(marks)+len(keys) == 0 {
		return nil
	}
	reported := make(map[wire.ID]bool)
	for _, key := range keys {
		reported[s.Groups().Store.ID(key)] = true
	}
	c, err := newCatchUp(ctx, s, throttle, func(s *Copies) bool { return reported[s.ID] })
	if err != nil {
		return withRemedy(err)
	}
	defer c.close()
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
		return fmt.Errorf("%w; restart that group's server, and check its disk if that does not help", err)
	case kv.IsDamage(err):
		return fmt.Errorf(`%w; run "repair"`, err)
	case kv.IsNoSpace(err):
		return fmt.Errorf("%w; free space on that group's disk", err)
	case kv.RefusesWrites(err):
		return fmt.Errorf("%w; check that group's disk, and restart its server", err)
	}
	return err
}

// catchUp is one pass of CatchUp or VerifyReplicas.
type catchUp struct {
	*Checker                // on a view without read repair
	origin   *store.Records // receives the findings, which must outlive the view
	// mustRead selects the values whose replicas are all read, even if their listings agree.
	mustRead    func(*Copies) bool
	damage      error // the first value that was not healed, which must not stop the pass
	firstDamage sync.Once
}

func newCatchUp(ctx context.Context, s *store.Records, throttle func(context.Context, int) error, mustRead func(*Copies) bool) (*catchUp, error) {
	if err := s.Groups().CheckHealthy(ctx); err != nil {
		return nil, err
	}
	// Read repair would write without the precautions of catchUp.copyDifferences.
	opt := s.Options()
	opt.NoRepair = true
	opt.Clock = s.Groups().Clock
	view, err := store.New(s.Groups().Store, opt)
	if err != nil {
		return nil, err
	}
	c := &catchUp{Checker: NewChecker(view, Options{Repair: true, Throttle: throttle}), origin: s, mustRead: mustRead}
	if err := c.LoadTrash(ctx); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *catchUp) close() { _ = c.store.Close() }

func (c *catchUp) run(ctx context.Context) error {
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
			if kv.IsUnreadable(err) || errors.Is(err, errChanged) {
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
	case c.mustRead(s):
		return false
	case s.Kind() == format.RecordChunk:
		return !slices.ContainsFunc(s.copies, func(f kv.RecordInfo) bool { return f.Size != s.Size() })
	case format.IsLog(s.flags()):
		return false // Replicas of equal size and age can lack different entries.
	}
	return !slices.ContainsFunc(s.copies, func(f kv.RecordInfo) bool { return f != s.copies[0] })
}

func (c *catchUp) copyValue(ctx context.Context, s *Copies) error {
	if err := c.Throttle(ctx, max(int(s.Size()), comparisonCost)); err != nil {
		return err
	}
	if c.mustRead(s) {
		c.logUnrepaired(c.CheckRecordOnDisk(ctx, s))
	}
	n, err := c.name(ctx, s)
	switch {
	case err == nil:
		err = c.copyNamed(ctx, s, n)
	case errors.Is(err, format.ErrDamaged): // No replica is intact enough to show its key.
		err = &unhealableError{c.holders(s)}
	}
	if errors.Is(err, store.ErrForeign) {
		return nil
	}
	if kv.IsUnreadable(err) || errors.Is(err, errChanged) {
		c.report(s, n)
	}
	return err
}

func (c *catchUp) copyNamed(ctx context.Context, s *Copies, n store.Name) error {
	switch {
	case s.Kind() == format.RecordChunk:
		return c.copyChunk(ctx, s, n)
	case s.Kind() == format.RecordCursor:
		_, err := c.syncSmallRecord(ctx, n.Key, s) // An outdated cursor only repeats work.
		return err
	case format.IsLog(s.flags()):
		return c.reconcile(ctx, n.Key, func() (differences, error) { return c.compareLog(ctx, n, s.flags()) })
	}
	return c.reconcile(ctx, n.Key, func() (differences, error) { return c.compareRecord(ctx, n.Path) })
}

// copyChunk copies or heals a chunk that a record refers to, or that a running upload has sent.
// Chunks are immutable, so one intact replica suffices.
func (c *catchUp) copyChunk(ctx context.Context, s *Copies, n store.Name) error {
	found, err := c.compareChunk(ctx, s)
	defer found.intact.Release()
	if err != nil {
		return err
	}
	isRemoved := found.intact.Data == nil && len(found.damaged) == 0
	if isRemoved || len(found.missing)+len(found.damaged) == 0 {
		return nil
	}
	if found.intact.Data != nil {
		n = found.name
	}
	wasReferenced, err := c.isReferenced(ctx, n)
	mayBeUploading := c.inFlight[n.Extent] && !c.inTrash(n.Extent)
	if err != nil {
		return err
	}
	if !wasReferenced && !mayBeUploading {
		return nil
	}
	if found.intact.Data == nil {
		return c.reportLostChunk(ctx, n, found.damaged)
	}
	w := kv.Write{Data: [][]byte{found.intact.Data}, Timestamp: s.newest(), Flags: format.FlagsChunk}
	for _, g := range slices.Concat(found.missing, found.damaged) {
		write := c.write
		if slices.Contains(found.damaged, g) {
			write = c.heal
		}
		if err := write(ctx, g, n.Key, w); err != nil {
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
