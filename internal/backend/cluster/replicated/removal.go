package replicated

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// lastCopyRetry is how long the removal of a member waits for an unreachable member that may have
// the only intact copy of a record or a chunk. The wait is limited, because the operator may be
// removing a member that will never return.
const lastCopyRetry = 5 * time.Minute

// Removal describes a pending removal of other members. It is the zero value if no member is
// leaving, or if this member is leaving too.
type Removal struct {
	// Remaining is the number of members that are not leaving.
	Remaining int
	// Version is the version number of the cluster's membership record. It distinguishes a new
	// removal from an earlier, cancelled one.
	Version uint64
}

// rescueCopies fetches data from the members that are being removed, before they leave. It does
// nothing if no removal is pending. It runs at the end of each chunk comparison, and a removal
// waits for that comparison.
//
// lost lists the chunks that the comparison could not fetch. rescueCopies tries them again, and
// returns those that are still missing. If this member will be the only one left, rescueCopies also
// checks the whole disk once, and replaces damaged records and chunks.
func (s *KV) rescueCopies(ctx context.Context, lost []wire.ID) (stillLost []wire.ID, err error) {
	var removal Removal
	if s.removal != nil {
		removal = s.removal(ctx)
	}
	if removal.Remaining == 0 {
		return lost, nil
	}
	b := &s.chunks.backfill
	defer b.awaited.Store(0)
	var damaged []wire.ID
	if removal.Remaining == 1 && removal.Version != b.checkedVersion {
		s.log.Info("checking all data on this machine, because it will have the only copy")
		if damaged, err = s.findAllDamage(ctx); err != nil {
			if ctx.Err() == nil {
				s.log.Error("cannot verify the data of this machine, so the other machines cannot leave; check its disk", "error", err)
			}
			return nil, err
		}
	}
	// Fetch the missing and damaged data. If members that may have a copy do not answer, wait until
	// the cluster has a quorum, and then try once more. These members may return during the wait.
	// The wait costs nothing, because the removal needs a quorum anyway.
	if unanswered := s.replaceDamaged(ctx, slices.Concat(lost, damaged), lastCopyRetry); len(unanswered) > 0 {
		if err := s.awaitQuorum(ctx); err != nil {
			return nil, err
		}
		s.replaceDamaged(ctx, unanswered, 0)
	}
	for _, id := range lost {
		r, err := s.records.Get(ctx, id, false)
		if err != nil {
			return nil, err
		}
		if !r.Exists && r.Index == 0 { // the chunk has neither arrived nor been removed
			stillLost = append(stillLost, id)
		}
	}
	b.checkedVersion = removal.Version
	return stillLost, ctx.Err()
}

// findAllDamage reads all records and chunks, and returns the IDs of the unreadable ones.
func (s *KV) findAllDamage(ctx context.Context) (damaged []wire.ID, err error) {
	for prefix := range uint16(256) { // in steps, because one long scan would keep the engine from deleting obsolete index files
		first, _ := boundsOf(prefix << 8)
		_, last := boundsOf(prefix<<8 | 0xff)
		found, err := s.findDamage(ctx, first, last)
		if err != nil {
			return nil, err
		}
		damaged = append(damaged, found...)
	}
	return damaged, nil
}
