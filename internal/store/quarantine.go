package store

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A file is quarantined if every group answers, but some part of the file is not intact in any
// group. The file then reads as missing, so that a client that has the content uploads it again.
// The file stays in listings and keeps its remaining chunks. If all its parts become readable
// again, the registry or the "scrub" command lifts the quarantine.
//
// The reader that finds the corruption sets the record's state to format.StateQuarantined. If the
// record itself is corrupted in every group, it reads as missing without any change of state.

// quarantine marks a file as quarantined after a read found a part of its content missing or
// damaged in every group. That may have been a false alarm, caused by a node that was briefly
// unreachable. So quarantine first checks that the groups are healthy (see CheckHealthy), and reads
// the part again.
//
// The part may also be missing because the content was evicted to the S3 bucket during the read.
// Only in that case does quarantine return true, and it then leaves the file unchanged.
func (s *Records) quarantine(rec *format.Record, part span, why error) (evicted bool) {
	ctx, cancel := context.WithTimeout(context.Background(), s.opt.Timeout)
	defer cancel()
	if s.WasEvicted(ctx, rec) {
		return true
	}
	if err := s.groups.CheckHealthy(ctx); err != nil {
		s.groups.Warn("quarantine "+rec.Name, "part of a file is missing in every group; not quarantining it, because the groups may need rebalancing", "path", rec.Name, "error", why, "reason", err)
		return false
	}
	v, _, _, err := s.groups.ReadBlocks(ctx, part.extent.ID, part.chunk, part.size, part.from, part.to, nil)
	v.Release()
	if !quorum.LostEverywhere(err) {
		return false
	}
	if _, err := s.groups.SetState(ctx, rec, format.StateQuarantined); err != nil {
		s.SuspectID(s.groups.Store.ID(format.ChunkKey(part.extent.ID, part.chunk)))
		s.opt.Logger.Error("a file is damaged in every group, and could not be quarantined", "path", rec.Name, "error", why, "reason", err)
		return false
	}
	s.groups.Quarantined()
	s.opt.Logger.Error("a file is quarantined because no group has an intact copy; it reads as missing until it is pushed again or scrub finds a good copy",
		"path", rec.Name, "error", why)
	return false
}
