package check

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A read proves nothing about the disk if the page cache has answered it. The checks in this file
// therefore precede the reads that verify data.

// OnlyCached is a replica that is damaged on the disk, but still intact in the page cache.
const OnlyCached Problem = "damaged on disk"

// SyncOnDisk is like Sync, but also checks the disks' copies of cached replicas.
func (c *Checker) SyncOnDisk(ctx context.Context, s *Copies) ([]Finding, error) {
	onDisk, diskErr := c.checkDisks(ctx, s.ID, c.holders(s))
	findings, err := c.Sync(ctx, s)
	if err == nil && len(findings) == 0 { // Otherwise, Sync has dealt with the cause of diskErr.
		err = diskErr
	}
	return append(onDisk, findings...), err
}

// CheckContentOnDisk checks the disks' copies of a record and its chunks, as far as they are
// cached. It leaves unreadable replicas to the read that follows.
func (c *Checker) CheckContentOnDisk(ctx context.Context, s *Copies, rec *format.Record) []Finding {
	findings, _ := c.checkDisks(ctx, s.ID, c.holders(s))
	return append(findings, c.checkChunksOnDisk(ctx, rec)...)
}

// checkChunksOnDisk stops at the first failure, because each one may take kv.DiskCheckTimeout.
func (c *Checker) checkChunksOnDisk(ctx context.Context, rec *format.Record) (findings []Finding) {
	for _, extent := range rec.Content.Extents {
		for n := range extent.Chunks() {
			found, err := c.checkDisks(ctx, c.groups.Store.ID(format.ChunkKey(extent.ID, n)), c.groups.IDs)
			findings = append(findings, found...)
			if err != nil {
				return findings
			}
		}
	}
	return findings
}

// checkDisks checks a value in each of the given groups, even if one of them fails.
func (c *Checker) checkDisks(ctx context.Context, id wire.ID, groups []uint32) (findings []Finding, failure error) {
	base := c.groups.Store
	if subset, ok := base.(*kv.Subset); ok {
		base = subset.Store
	}
	disks, ok := base.(kv.DiskChecker)
	if !ok {
		return nil, nil
	}
	for _, g := range groups {
		err := disks.CheckDisk(ctx, g, id)
		if errors.Is(err, kv.ErrOnlyCached) {
			f := Finding{
				Problem: OnlyCached, Key: id.String(), Groups: []uint32{g}, Detail: "the page cache has an intact copy",
				Remedy: "run repair before that copy is evicted, and check the disk",
			}
			findings = append(findings, c.Repair(f, func() error { return disks.Rewrite(ctx, g, id) }))
		} else if err != nil && !kv.IsLost(err) {
			failure = fmt.Errorf("group %d: %w", g, err)
		}
	}
	return findings, failure
}
