package replicated

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Damage to data that is never pulled would go unnoticed until no good copy is left, so each member
// checks its own disk. IDs are hashes: their first two bytes split the data into 65,536 even slices.
// At one slice every 40 seconds, a pass takes 30 days and reads 0.4 MB/s for each stored terabyte.
const defaultVerifyInterval = 40 * time.Second

// lastCopyRetry is how long the last member of a cluster waits for an unreachable member that may have the only
// intact copy of a value. The wait is limited, because the operator may be removing a machine that is gone.
const lastCopyRetry = 5 * time.Minute

// verify checks one slice of the ID space (see boundsOf) per interval, until the store is closed. It derives the
// first slice from the clock, so no state needs to be stored. Slices that were due while the member was down are
// checked in the next pass.
func (s *KV) verify(interval time.Duration) {
	ticks := time.NewTicker(interval)
	defer ticks.Stop()
	for slice := uint16(time.Now().UnixNano() / int64(interval)); ; slice++ {
		select {
		case <-ticks.C:
		case <-s.ctx.Done():
			return
		}
		first, last := boundsOf(slice)
		if err := s.verifyRange(s.ctx, first, last, 0); err != nil && s.ctx.Err() == nil {
			s.log.Error("cannot verify the data of this machine; check its disk", "error", err)
		}
	}
}

// verifyLastCopies checks the whole disk once if all other members are leaving. They wait for this member's chunk
// comparison, so damaged data can still be replaced with their copies.
func (s *KV) verifyLastCopies(ctx context.Context) error {
	b, last := &s.chunks.backfill, s.lastMember != nil && s.lastMember(ctx)
	if last && !b.verified {
		s.log.Info("checking all data on this machine, because it will have the only copy")
		for prefix := range uint16(256) { // in steps, because a scan keeps obsolete files of the index on disk
			first, _ := boundsOf(prefix << 8)
			_, end := boundsOf(prefix<<8 | 0xff)
			if err := s.verifyRange(ctx, first, end, lastCopyRetry); err != nil {
				return err
			}
		}
	}
	b.verified = last
	return nil
}

// boundsOf returns the first and the last ID of a slice of the ID space. A slice contains all IDs that start with the
// same two bytes.
func boundsOf(slice uint16) (first, last wire.ID) {
	last = lastID
	binary.BigEndian.PutUint16(first[:], slice)
	binary.BigEndian.PutUint16(last[:], slice)
	return first, last
}

// verifyRange reads the records and chunks in a range of IDs, and replaces each unreadable value with another
// member's copy. It retries for the given time while a member that may have a copy does not answer. It logs the values
// that it cannot replace.
func (s *KV) verifyRange(ctx context.Context, first, last wire.ID, retryFor time.Duration) error {
	var damaged []wire.ID
	scanErr := s.records.Scan(ctx, first, last, func(id wire.ID, r nodelink.Record, data func() ([]byte, error)) bool {
		if !r.Exists || r.UserFlags == format.FlagsRoutes || consensus.IsReserved((*consensus.Key)(&id)) {
			return true // skip the record, because no other member has a copy of it
		}
		if _, err := data(); s.recordRead(id, err) {
			damaged = append(damaged, id)
		}
		return true
	})
	deadline := time.Now().Add(retryFor)
	for _, id := range damaged {
		err := s.restoreBefore(ctx, id, deadline)
		if err == nil || kv.IsNotFound(err) || ctx.Err() != nil {
			continue
		}
		s.log.Error("cannot repair damaged data; run scrub on this machine when all other machines are reachable", "record", id.Short(), "error", err)
		// Without a quorum, the removal of the other members is only delayed, so their copies are still needed.
		if retryFor > 0 && !kv.IsLost(err) {
			if err := s.awaitQuorum(ctx); err != nil {
				return err
			}
		}
	}
	return scanErr
}

// restoreBefore replaces a damaged value with another member's copy. It tries at least once, and retries until the
// deadline unless every member has answered that it has no intact copy.
func (s *KV) restoreBefore(ctx context.Context, id wire.ID, deadline time.Time) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, chunkTimeout)
		err := s.restore(attempt, id, true)
		cancel()
		if err == nil || kv.IsLost(err) || !time.Now().Before(deadline) || sleep.For(ctx, time.Second) != nil {
			return err
		}
	}
}
