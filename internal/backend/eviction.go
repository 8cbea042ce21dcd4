package backend

import (
	"context"
	"math"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Eviction moves layers off the disk until a fifth of the disk is free, or maxWantedFree bytes if
// that is less. The cap exists because a large disk that is shared with other programs has room for
// pushes long before a fifth of it is free.
const (
	wantedFreeShare = 5
	maxWantedFree   = 20 << 30
)

func wantedFree(diskSize int64) int64 { return min(diskSize/wantedFreeShare, maxWantedFree) }

// Spare returns the free space that the disk of the embedded node has beyond wantedFree, the amount
// that eviction keeps free for pushes. The result is in bytes, and is negative if less than
// wantedFree is free. It is math.MaxInt64 if no embedded node runs in this process.
func (s *Storage) Spare() (bytes int64) {
	bytes = math.MaxInt64
	if s.Node == nil {
		return bytes
	}
	for _, st := range s.Node.Stores() {
		if st.DiskBytes > 0 {
			// Count only half of the garbage (Bytes-LiveBytes) as free space. The engine will not
			// reclaim all of it, because compaction skips segments with little garbage.
			bytes = min(bytes, st.FreeBytes+(st.Bytes-st.LiveBytes)/2-wantedFree(st.DiskBytes))
		}
	}
	return bytes
}

// LowSpace reports whether the disk of the embedded node is low on space, and if so, how many bytes
// are free. The threshold is half of wantedFree: a tenth of the disk, but at most 10 GiB.
func (s *Storage) LowSpace() (free int64, low bool) {
	if s.Node == nil {
		return 0, false
	}
	for _, st := range s.Node.Stores() {
		if st.FreeBytes < wantedFree(st.DiskBytes)/2 {
			return st.FreeBytes, true
		}
	}
	return 0, false
}

// Free returns how many more bytes the fullest disk can hold, once its garbage has been compacted.
// The figures for other machines may be a few seconds old.
func (s *Storage) Free() (bytes int64) {
	bytes = math.MaxInt64
	if s.Node == nil {
		return bytes
	}
	for _, st := range s.Node.Stores() {
		if st.DiskBytes > 0 {
			bytes = min(bytes, st.FreeBytes+st.Bytes-st.LiveBytes)
		}
	}
	if s.Cluster == nil {
		return bytes
	}
	if status := s.Cluster.Watched(); status != nil {
		for _, m := range status.Machines {
			if m.ID != status.Self && !m.Leaving && m.DiskSize > 0 {
				bytes = min(bytes, m.DiskFree)
			}
		}
	}
	return bytes
}

// Headroom returns how many bytes a bulk copy, such as an import, may add to this machine's disk.
// It returns math.MaxInt64 if the free space is unknown. It queries the file system, so it also
// works when the embedded node runs in another process.
func (s *Storage) Headroom() (bytes int64) {
	free, size, err := engine.DiskUsage(s.Parameters.Embedded)
	if err != nil {
		return math.MaxInt64
	}
	// Reserve half of wantedFree for pushes. Reserving all of it would stop the copy just when
	// eviction begins to make room.
	return free - wantedFree(size)/2
}

// Shortage returns how many bytes should be removed from the storage to leave room for pushes. In a
// cluster, the fullest disk decides.
func (s *Storage) Shortage(ctx context.Context) (bytes int64) {
	// The status from Watched was collected in the background, possibly before the last eviction.
	// If it shows a shortage, confirm the shortage with a fresh status.
	if s.Cluster != nil && shortageOfPeers(s.Cluster.Watched()) > 0 {
		bytes = shortageOfPeers(new(s.Cluster.Status(ctx)))
	}
	return max(bytes, -s.Spare())
}

func shortageOfPeers(status *cluster.Status) (bytes int64) {
	if status == nil {
		return 0
	}
	for _, m := range status.Machines {
		if m.ID != status.Self && !m.Leaving {
			bytes = max(bytes, wantedFree(m.DiskSize)-m.DiskFree)
		}
	}
	return bytes
}
