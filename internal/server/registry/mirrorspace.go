package registry

import (
	"math"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

const (
	// pushShare and maxPushShare determine how much disk space the pull-through cache leaves free
	// for pushes. It leaves 1/pushShare of each disk, but at most maxPushShare bytes.
	pushShare    = 50
	maxPushShare = 8 << 30
	// If the storage has refused a write for lack of space within the last refusedTime, the cache
	// tries to free that share of the disk, but at most refusedBytes. This matters when the disks
	// are on other machines, because a refused write is then the only sign that they are full.
	refusedTime  = time.Minute
	refusedBytes = 1 << 30
)

// spaceForPushes measures how much disk space the mirror cache may use, and how much it should free
// so that pushes have enough.
func spaceForPushes(opened *backend.Storage) mirrorcache.Disk {
	disk := mirrorcache.Disk{Spare: math.MaxInt64, Free: opened.Free()}
	afterRefusal := int64(refusedBytes)
	var stores []node.StoreStatus
	if opened.Node != nil {
		stores = opened.Node.Stores()
	}
	for _, s := range stores {
		if !s.Open || s.DiskBytes <= 0 {
			continue
		}
		wanted := min(s.DiskBytes/pushShare, maxPushShare)
		garbage := s.Bytes - s.LiveBytes
		disk.Lacks = max(disk.Lacks, wanted-s.FreeBytes)
		disk.Spare = min(disk.Spare, s.FreeBytes+garbage-wanted)
		afterRefusal = min(afterRefusal, wanted)
	}
	if time.Since(opened.LastRefusal()) < refusedTime {
		disk.Lacks = max(disk.Lacks, afterRefusal)
	}
	return disk
}
