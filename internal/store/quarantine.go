package store

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A file is quarantined when every group answers and none has an intact copy of some part of it. The file then
// reads as missing, so that a client that has the content uploads it again. The file stays in listings and keeps
// its remaining chunks. If all its parts become readable again, scrub lifts the quarantine.
//
// The reader that finds the corruption sets the record's state to format.StateQuarantined. A record that is itself
// corrupted in every group needs no such mark.

// quarantine marks a file as quarantined after a part of its content was lost in every group. It first verifies
// that the groups are balanced and reads the part again, because a node that stores the part may have been
// unreachable for a moment.
func (s *Records) quarantine(rec *format.Record, part span, why error) {
	ctx, cancel := context.WithTimeout(context.Background(), s.opt.Timeout)
	defer cancel()
	if err := s.groups.CheckHealthy(ctx); err != nil {
		s.groups.Warn("quarantine "+rec.Name, "part of a file is missing in every group; not quarantining it, because the groups may need rebalancing", "path", rec.Name, "error", why, "reason", err)
		return
	}
	v, _, _, err := s.groups.ReadBlocks(ctx, part.extent.ID, part.chunk, part.size, part.from, part.to, nil)
	v.Release()
	if !quorum.LostEverywhere(err) {
		return
	}
	if _, err := s.groups.SetState(ctx, rec, format.StateQuarantined); err != nil {
		s.opt.Logger.Error("a file is damaged in every group, and could not be quarantined", "path", rec.Name, "error", why, "reason", err)
		return
	}
	s.groups.Quarantined()
	s.opt.Logger.Error("a file is quarantined because no group has an intact copy; it reads as missing until it is pushed again or scrub finds a good copy",
		"path", rec.Name, "error", why)
}
