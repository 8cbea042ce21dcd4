package kv

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// DiskChecker is a Store that can look behind the page cache of its nodes.
type DiskChecker interface {
	// CheckDisk fails with ErrOnlyCached if a value is damaged on the disk although it still reads
	// as intact. It leaves other damage to a read. It can also fail with ErrNotFound.
	CheckDisk(ctx context.Context, group uint32, id wire.ID) error
	// Rewrite stores the group's current value again, without changing it. It can fail with
	// ErrNotFound, ErrChecksum, ErrNoSpace, or ErrReadOnly.
	Rewrite(ctx context.Context, group uint32, id wire.ID) error
}

// ErrOnlyCached means that the only intact copy of a group's value is in the page cache.
const ErrOnlyCached = wire.ErrOnlyCached

// DiskCheckTimeout limits the calls of a DiskChecker. A hard disk is slow to report a bad sector.
const DiskCheckTimeout = time.Minute
