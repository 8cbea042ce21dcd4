package replicated

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// The tombstones of records and of chunks have different lifetimes. A record's tombstone can expire
// soon: it only keeps a replay of the Raft log from bringing the record back. A chunk's tombstone
// must last much longer. Another member may have missed the removal, and without the tombstone a
// backfill would fetch the chunk from that member again.
const (
	// firstSweep is the time from the start of the process until expired tombstones are first
	// erased. It is short because a member that restarts often may never run for a whole
	// sweepInterval.
	firstSweep              = timescale.Hour / 6
	sweepInterval           = 6 * timescale.Hour
	recordTombstoneLifetime = timescale.Hour
	chunkTombstoneLifetime  = abandonedAfter + 24*timescale.Hour
	sweepBatch              = 4096
)

// sweep periodically erases expired tombstones.
func (s *KV) sweep() {
	for wait := firstSweep; sleep.For(s.ctx, wait) == nil; wait = sweepInterval {
		s.tasks.Task("tombstone-removal").Report(s.ctx, s.sweepOnce(s.ctx, recordTombstoneLifetime, chunkTombstoneLifetime))
	}
}

// sweepOnce erases the tombstones of records and of chunks that are older than the given lifetimes.
func (s *KV) sweepOnce(ctx context.Context, records, chunks time.Duration) error {
	for from, more := (wire.ID{}), true; more; {
		var old []consensus.Key
		n := 0
		err := s.records.Scan(ctx, from, lastID, func(id wire.ID, r nodelink.Record, _ func() ([]byte, error)) bool {
			n++
			if n > sweepBatch {
				from = id
				return false
			}
			lifetime := records
			if format.RecordKindOf(r.UserFlags) == format.RecordChunk {
				lifetime = chunks
			}
			if !r.Exists && r.Index > 0 && age(r.Timestamp) > lifetime {
				old = append(old, consensus.Key(id))
			}
			return true
		})
		if err != nil {
			return err
		}
		more = n > sweepBatch
		if len(old) > 0 {
			if err := s.Member().Do(ctx, func(m *consensus.Member) error { return m.EraseTombstones(old) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// logRetention is how often expireLog discards old entries. Each run discards the entries that were
// already applied at the previous run, so an entry expires after 12 to 24 hours.
const logRetention = 12 * time.Hour

// expireLog periodically discards old log entries, so that deleted data does not remain in the Raft
// log. Log entries contain manifests and small blobs. The log has a fixed capacity and reuses its
// space, but a quiet cluster can take months to overwrite an entry.
func (s *KV) expireLog() {
	for applied := s.Member().Status().Applied; sleep.For(s.ctx, logRetention) == nil; applied = s.Member().Status().Applied {
		s.tasks.Task("raft-log-expiry").Report(s.ctx, s.Member().DiscardEntries(s.ctx, applied))
	}
}

// age returns the time since a timestamp.
func age(t wire.Time) time.Duration { return time.Since(time.Unix(int64(t.Sec), int64(t.Nsec))) }
