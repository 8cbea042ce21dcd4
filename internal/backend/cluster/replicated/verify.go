package replicated

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// defaultVerifyInterval is the default for Config.VerifyInterval. Each interval checks one of
// 65,536 slices of the ID space (see boundsOf). The slices hold similar amounts of data, because
// IDs are hashes. At one slice every 40 seconds, checking the whole disk takes 30 days, and reads
// 0.4 MB/s for each stored terabyte.
const defaultVerifyInterval = 40 * time.Second

// verify checks this member's disk for damage until the store is closed. Without it, damage to data
// that is never pulled would go unnoticed until no good copy is left.
//
// It checks one slice of the ID space per interval (see boundsOf). The first slice is derived from
// the current time, so no position has to be stored for a restart. Slices that were due while the
// member was down are skipped until the next pass.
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
		damaged, err := s.findDamage(s.ctx, first, last)
		s.replaceDamaged(s.ctx, damaged, 0)
		if err != nil {
			err = fmt.Errorf("cannot verify the data of this machine; check its disk: %w", err)
		}
		s.tasks.Task("disk-verification").Report(s.ctx, err)
	}
}

// boundsOf returns the first and the last ID of a slice of the ID space. A slice contains all IDs
// that start with the same two bytes.
func boundsOf(slice uint16) (first, last wire.ID) {
	last = lastID
	binary.BigEndian.PutUint16(first[:], slice)
	binary.BigEndian.PutUint16(last[:], slice)
	return first, last
}

// findDamage reads the records and chunks in a range of IDs, and returns the IDs of the unreadable
// ones.
func (s *KV) findDamage(ctx context.Context, first, last wire.ID) (damaged []wire.ID, err error) {
	err = s.records.Scan(ctx, first, last, func(id wire.ID, r nodelink.Record, data func() ([]byte, error)) bool {
		if !r.Exists || r.UserFlags == format.FlagsRoutes || consensus.IsReserved((*consensus.Key)(&id)) {
			return true // skip tombstones and the records that are local to this member, such as the Raft log
		}
		s.checkDisk(ctx, id)
		if _, err := data(); s.recordRead(id, err) {
			damaged = append(damaged, id)
		}
		return true
	})
	return damaged, err
}

// checkDisk repairs a record whose damage the page cache would hide from the next read.
func (s *KV) checkDisk(ctx context.Context, id wire.ID) {
	group := s.own.Groups()[0]
	if err := s.own.CheckDisk(ctx, group, id); !errors.Is(err, kv.ErrOnlyCached) {
		return
	}
	if err := s.own.Rewrite(ctx, group, id); err != nil && ctx.Err() == nil {
		s.log.Error("cannot repair damaged data; check the disk, and run repair on this machine", "record", id.Short(), "error", err)
	}
}

// replaceDamaged replaces the given records and chunks, which are damaged or missing, with copies
// from other members. It logs the damage that it cannot repair.
//
// If a member that may have a copy does not answer, replaceDamaged retries. All IDs share one time
// limit for these retries, retryFor. The result lists the IDs that still had no answer when the
// time ran out.
func (s *KV) replaceDamaged(ctx context.Context, damaged []wire.ID, retryFor time.Duration) (unanswered []wire.ID) {
	var deadline time.Time // when to stop retrying; set at the first failure
	for i := 0; i < len(damaged) && ctx.Err() == nil; {
		attempt, cancel := context.WithTimeout(ctx, chunkTimeout)
		err := s.restore(attempt, damaged[i], true)
		cancel()
		if err != nil && !kv.IsLost(err) {
			deadline = cmp.Or(deadline, time.Now().Add(retryFor))
			if time.Now().Before(deadline) {
				if s.chunks.backfill.awaited.Swap(uint64(len(damaged)-i)) == 0 {
					s.log.Warn("an unreachable machine may have the only intact copy of some data; start it before the removal continues", "within", retryFor)
				}
				_ = sleep.For(ctx, time.Second)
				continue
			}
			unanswered = append(unanswered, damaged[i])
		}
		if err != nil && !kv.IsNotFound(err) && ctx.Err() == nil {
			s.log.Error("cannot repair damaged data; run scrub on this machine when all other machines are reachable", "record", damaged[i].Short(), "error", err)
		}
		i++
	}
	return unanswered
}
