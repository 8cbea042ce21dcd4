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

// CheckRecordOnDisk checks the disks' copies of a record, without its chunks, as far as they are
// cached. It leaves unreadable replicas to the read that follows.
func (c *Checker) CheckRecordOnDisk(ctx context.Context, s *Copies) []Finding {
	findings, _ := c.checkDisks(ctx, s.ID, c.holders(s))
	return findings
}

// contentCheckLead is how many bytes a ContentCheck stays ahead of its reader. It exceeds what the
// reader and the kernel usually prefetch, which would count as cached, and be read twice.
const contentCheckLead = 8 << 20

// ContentCheck checks the disks' copies of a record's cached chunks just before the caller reads
// them, so that the reader's rate limit also applies to the check.
type ContentCheck struct {
	checker *Checker
	pending []pendingChunk
	lead    int64 // the bytes that are checked, but not yet read
}

type pendingChunk struct {
	extent format.ContentID
	number int
	size   int64
}

// NewContentCheck returns a check that has not begun. Call Advance with 0 before the first read.
func (c *Checker) NewContentCheck(rec *format.Record) *ContentCheck {
	check := &ContentCheck{checker: c}
	for _, x := range rec.Content.Extents {
		for n := range x.Chunks() {
			size := min(uint64(x.Chunk), x.Size-uint64(n)*uint64(x.Chunk))
			check.pending = append(check.pending, pendingChunk{x.ID, n, int64(size)})
		}
	}
	return check
}

// Advance continues the check after the caller has read n more bytes. It leaves unreadable replicas
// to that caller.
func (k *ContentCheck) Advance(ctx context.Context, n int) (findings []Finding) {
	groups := k.checker.groups
	k.lead -= int64(n)
	for k.lead < contentCheckLead && len(k.pending) > 0 {
		chunk := k.pending[0]
		k.pending = k.pending[1:]
		k.lead += chunk.size
		found, err := k.checker.checkDisks(ctx, groups.Store.ID(format.ChunkKey(chunk.extent, chunk.number)), groups.IDs)
		findings = append(findings, found...)
		if err != nil {
			k.pending = nil // Each further failure might take kv.DiskCheckTimeout.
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
