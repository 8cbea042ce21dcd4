package store

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Stats contains the current gauges of a Records value, and the counters that have accumulated
// since that value was created.
type Stats struct {
	quorum.Stats
	Uploads, Downloads MemoryStats
}

// MemoryStats describes the use of the buffer memory that is shared by all uploads, or by all
// downloads.
type MemoryStats struct {
	Used, Limit int64 // the memory in use and its limit, in bytes
	Streams     int64 // number of open uploads or downloads
}

func (b *budget) stats() MemoryStats {
	return MemoryStats{Used: b.used.Load(), Limit: b.limit, Streams: b.streams.Load()}
}

// Stats returns the current statistics.
func (s *Records) Stats() Stats {
	return Stats{Stats: s.groups.Stats(), Uploads: s.writes.stats(), Downloads: s.reads.stats()}
}

// Probe checks which groups are reachable. Once a majority has answered, it waits at most one more
// second for the other groups. It also returns when ctx ends.
func (s *Records) Probe(ctx context.Context) []quorum.Probe {
	return s.groups.Probe(ctx, format.ProbeKey)
}
