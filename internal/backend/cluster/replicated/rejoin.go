package replicated

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// HasLog reports whether the disk holds a Raft log.
func (s *KV) HasLog() bool { return consensus.HasLog(records{all: s.records, ctx: s.ctx}) }

// LogOwner returns the ID of the member to which the Raft log on the disk belongs, or 0 if that is
// unknown.
func (s *KV) LogOwner() uint64 { return consensus.Owner(records{all: s.records, ctx: s.ctx}) }

// eraseBatch is the maximum number of keys that EraseRecords holds in memory.
const eraseBatch = 4096

// EraseRecords durably erases the Raft log and all replicated records, so that this member can join
// a cluster as a new member. Chunks stay: they are immutable and have unique IDs, so they are valid
// whichever log the member follows. The Raft member must not be running.
func (s *KV) EraseRecords(ctx context.Context) error {
	// Erase the log before the records, so that a half-erased directory cannot be mistaken for an
	// intact member.
	for _, reserved := range []bool{true, false} {
		err := s.eraseWhere(ctx, func(id wire.ID, r nodelink.Record) bool {
			return consensus.IsReserved((*consensus.Key)(&id)) == reserved && (!r.Exists || isReplicated(r.UserFlags))
		})
		if err != nil {
			return err
		}
	}
	// Erasing does not sync the disk. Write a dummy tombstone and wait for its sync, which makes
	// the erasures durable too.
	marker := wire.ID(metadataKey("erased"))
	wait, err := s.records.Put(ctx, marker, changeOf(consensus.Record{Removed: true}), false)
	if err != nil {
		return err
	}
	if err := wait(ctx); err != nil {
		return err
	}
	s.chunks.backfill.reset()
	return s.records.Erase(ctx, marker)
}

// eraseWhere erases the records and tombstones for which match returns true.
func (s *KV) eraseWhere(ctx context.Context, match func(wire.ID, nodelink.Record) bool) error {
	for from := (wire.ID{}); ; {
		var batch []wire.ID
		err := s.records.Scan(ctx, from, lastID, func(id wire.ID, r nodelink.Record, _ func() ([]byte, error)) bool {
			if match(id, r) {
				batch = append(batch, id)
			}
			return len(batch) < eraseBatch
		})
		if err != nil {
			return err
		}
		for _, id := range batch {
			if err := s.records.Erase(ctx, id); err != nil {
				return err
			}
		}
		if len(batch) < eraseBatch {
			return nil
		}
		from = batch[len(batch)-1]
	}
}

// id returns the Raft ID of this member. It changes when the member rejoins.
func (s *KV) id() uint64 { return s.memberID.Load() }

// ErrNotPrefix means that a member's log is not known to be a prefix of the cluster's log.
// Rejoining could then lose writes, so the member must not rejoin automatically; see Config.Rejoin.
var ErrNotPrefix = errors.New("its disk was rolled back, and the cluster cannot confirm that it has all of this machine's changes")

// becomeNewMember gives this member a new Raft ID after the member has lost acknowledged entries.
// Such a member must never vote under its old ID again. The result is false if the member has to
// stay stopped.
func (s *KV) becomeNewMember() bool {
	s.Member().Close()
	for s.rejoin != nil && s.ctx.Err() == nil {
		id, err := s.rejoin(s.ctx, s.Member().Tip())
		if errors.Is(err, ErrNotPrefix) {
			s.member.Store(s.Member().AsDiverged(err.Error()))
			s.stayDiverged(s.Member().Err())
			return false
		}
		if err == nil {
			s.memberID.Store(id)
			s.config.ID, s.config.Voters = id, nil
			return true
		}
		if s.ctx.Err() == nil {
			s.log.Error("this machine cannot rejoin its cluster; will try again", "error", err)
			_ = sleep.For(s.ctx, restartDelay)
		}
	}
	return false
}
