package registry

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
)

const (
	// pushShare and maxPushShare determine how much disk space the pull-through cache leaves free
	// for pushes. It leaves 1/pushShare of each disk, but at most maxPushShare bytes.
	pushShare    = 50
	maxPushShare = 8 << 30
	// If the storage has refused a write for lack of space within the last refusedTime, the cache
	// tries to free at least refusedBytes. This matters when the disks are on other machines,
	// because a refused write is then the only sign that they are full.
	refusedTime  = time.Minute
	refusedBytes = 1 << 30
)

// spaceForPushes returns how many bytes the mirror cache should free so that pushes have enough
// disk space.
func spaceForPushes(opened *backend.Storage) (lacking int64) {
	if time.Since(opened.LastRefusal()) < refusedTime {
		lacking = refusedBytes
	}
	if opened.Node == nil {
		return lacking
	}
	for _, s := range opened.Node.Stores() {
		if s.Open && s.DiskBytes > 0 {
			lacking = max(lacking, min(s.DiskBytes/pushShare, maxPushShare)-s.FreeBytes)
		}
	}
	return lacking
}
