package backend

import (
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

// wantedFreeShare is the part of a disk that eviction keeps free, as the denominator of a fraction.
const wantedFreeShare = 5

// Shortage returns how many bytes should be removed from the disk of the embedded node to leave
// room for pushes. Space that compaction can release counts as free.
func (s *Storage) Shortage() (bytes int64) {
	if s.Node == nil {
		return 0
	}
	for _, st := range s.Node.Stores() {
		// Segments are compacted only if much of them is garbage, so count half of the garbage.
		bytes = max(bytes, st.DiskBytes/wantedFreeShare-st.FreeBytes-(st.Bytes-st.LiveBytes)/2)
	}
	return bytes
}

// CheckEvictedRecords returns an error unless all machines can read the records of evicted blobs.
func (s *Storage) CheckEvictedRecords() error {
	if s.Cluster != nil && !s.Cluster.Store().Understands(peers.FormatEvictedRecords) {
		return errors.New("a machine is unreachable or runs a version without bucket.local; start and upgrade all machines")
	}
	return nil
}
