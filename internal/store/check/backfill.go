package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// chunksAtOnce and othersAtOnce bound what is copied concurrently. Small records are mostly
// waiting.
const (
	chunksAtOnce = 4
	othersAtOnce = 64
)

// ErrMajorityLost means that acknowledged changes may have been on lost disks alone.
var ErrMajorityLost = errors.New("have new disks, and the others may lack the latest changes: mount the old disks or, if they are gone for good, run elliptics-registry scrub --accept-loss")

// AcceptLoss has all groups count, whatever they have lost. Every group must answer.
func (c *Checker) AcceptLoss(ctx context.Context) error {
	all, begun, err := c.groups.Memories(ctx)
	if err != nil || !begun || len(forgetful(all)) == 0 {
		return err
	}
	return c.groups.Remember(ctx, all, len(c.groups.IDs))
}

// Fill copies everything to groups that have a new disk or were added, after which they count
// in majorities again, and returns them. Several processes may do so at the same time: they
// begin at different places, and skip what is there. Every group must answer.
func (c *Checker) Fill(ctx context.Context) (filled []uint32, err error) {
	all, begun, err := c.groups.Memories(ctx)
	if err != nil {
		return nil, err
	}
	if !begun { // as far as this process knows
		if all, begun, err = c.groups.Recall(ctx); err != nil {
			return nil, err
		}
	}
	if !begun {
		return nil, c.noteWhole(ctx, all)
	}
	lost := forgetful(all)
	if len(lost) == 0 {
		return nil, nil
	}
	if !c.groups.Remembered(slices.Collect(maps.Values(all))) {
		return nil, fmt.Errorf("groups %v %w", lost, ErrMajorityLost)
	}
	if filled, err = c.fill(ctx, all, lost); err != nil {
		return nil, fmt.Errorf("groups %v %w: %w", lost, errIncomplete, err)
	}
	return filled, nil
}

// errIncomplete wraps the error that has interrupted a backfill.
var errIncomplete = errors.New("could not be backfilled yet")

// fill backfills the groups in lost. all holds the sync states from before the backfill.
func (c *Checker) fill(ctx context.Context, all map[uint32]replica.Memory, lost []uint32) (filled []uint32, err error) {
	// A write that the lost disk had taken may still be acknowledged, when it reaches another
	// group. Wait until the last of these has expired.
	for _, g := range lost {
		noted, known := c.noted[g]
		if all[g].Lost != noted {
			c.noticed = time.Now()
		}
		if !known || all[g].Lost != noted {
			remember(&c.noted, g, all[g].Lost)
			c.store.Options().Logger.Info("a group was added or has a new or wiped disk; it is not part of the quorum until it is backfilled", "group", g)
		}
	}
	select {
	case <-time.After(time.Until(c.noticed.Add(c.store.Options().Timeout))):
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	// A missing node may hold the only remaining copy of an acknowledged write.
	ctx = replica.RequireAllNodes(ctx)
	census, err := c.Count(ctx, nil)
	if err != nil {
		return nil, err
	}
	n := census.Slices()
	first := rand.IntN(n)
	for i := range n {
		if err := c.fillSlice(ctx, (first+i)%n, n, lost); err != nil {
			return nil, err
		}
		now, _, err := c.groups.Recall(ctx)
		if err != nil || len(forgetful(now)) == 0 { // another process was faster
			return nil, err
		}
		for g := range all {
			if now[g].Lost != all[g].Lost {
				return nil, fmt.Errorf("group %d lost records during the backfill: %w", g, replica.ErrStale)
			}
		}
	}
	return lost, c.groups.Remember(ctx, all, len(c.groups.IDs))
}

// forgetful lists the groups that are not whole.
func forgetful(all map[uint32]replica.Memory) (groups []uint32) {
	for g, m := range all {
		if !m.Whole {
			groups = append(groups, g)
		}
	}
	slices.Sort(groups)
	return groups
}

func (c *Checker) fillSlice(ctx context.Context, slice, of int, lost []uint32) error {
	list, err := c.Slice(ctx, slice, of)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var chunks, others errgroup.Group
	chunks.SetLimit(chunksAtOnce)
	others.SetLimit(othersAtOnce)
	for _, s := range list {
		all := &others
		if s.Kind() == format.RecordChunk {
			if c.holdAll(s, lost) {
				continue
			}
			all = &chunks
		}
		all.Go(func() error {
			if err := c.fillRecord(ctx, s, lost); err != nil {
				fail(err)
			}
			return nil
		})
	}
	_, _ = others.Wait(), chunks.Wait()
	return context.Cause(ctx)
}

func (c *Checker) fillRecord(ctx context.Context, s *Copies, lost []uint32) error {
	switch s.Kind() {
	case format.RecordBallot:
		return c.revote(ctx, s)
	case format.RecordDir:
		return c.fillLog(ctx, s, lost)
	}
	findings, err := c.Sync(ctx, s)
	for _, f := range findings {
		if f.Error != "" {
			err = errors.Join(err, errors.New(f.String()))
		}
	}
	return err
}

// holdAll reports whether groups have a chunk, which never changes.
func (c *Checker) holdAll(s *Copies, groups []uint32) bool {
	for i, g := range c.groups.IDs {
		if slices.Contains(groups, g) && s.copies[i].Size != s.Size() {
			return false
		}
	}
	return true
}

// revote has the others accept what the lost disk had accepted with only one of them.
func (c *Checker) revote(ctx context.Context, s *Copies) error {
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign), errors.Is(err, format.ErrDamaged):
		return nil
	case err != nil:
		return err
	}
	return c.groups.Revote(ctx, n.Key)
}

// fillLog gives groups the entries of a log that the others have.
func (c *Checker) fillLog(ctx context.Context, s *Copies, lost []uint32) error {
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign), errors.Is(err, format.ErrDamaged):
		return nil
	case err != nil:
		return err
	}
	logs := make([][]byte, len(c.groups.IDs))
	for i, g := range c.groups.IDs {
		tail, err := c.groups.ReadTail(ctx, g, n.Key, replica.Mark{})
		if err != nil && !replica.IsDamage(err) {
			return fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		}
		logs[i] = tail.Data
	}
	for i, g := range c.groups.IDs {
		if !slices.Contains(lost, g) {
			continue
		}
		var lacks []byte
		for _, log := range logs {
			lacks = append(lacks, format.Lacking(s.flags(), slices.Concat(logs[i], lacks), log)...)
		}
		if len(lacks) == 0 {
			continue
		}
		err := c.groups.Store.Write(ctx, g, n.Key, replica.Write{Data: [][]byte{lacks}, Timestamp: s.newest(), Flags: s.flags(), Append: true})
		if err != nil {
			return fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		}
	}
	return nil
}

// noteWhole notes for the first time that the groups are whole. Those that have always been
// new, while others are not, were added. If this is interrupted before all groups have the
// first note, nothing counts, and it begins again.
func (c *Checker) noteWhole(ctx context.Context, groups map[uint32]replica.Memory) error {
	of, old := len(groups), maps.Clone(groups)
	maps.DeleteFunc(old, func(_ uint32, m replica.Memory) bool { return m.Lost > 0 })
	if len(old) == 0 {
		old = groups
	} else if len(old) < of-of/2 {
		of = len(old)
	}
	if err := c.groups.Remember(ctx, old, 0); err != nil {
		return err
	}
	return c.groups.Remember(ctx, old, of)
}
