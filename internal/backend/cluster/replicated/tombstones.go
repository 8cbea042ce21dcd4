package replicated

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// What remains of a removed record says that an entry was applied, and what remains of removed
// content that it must not be fetched from a machine that was away.
const (
	sweepInterval  = 6 * timescale.Hour
	recordRemains  = timescale.Hour
	contentRemains = abandonedAfter + 24*timescale.Hour
	sweepBatch     = 4096
)

// sweep erases what remains of removed records for long enough.
func (s *Store) sweep() {
	for sleep(s.life, sweepInterval); s.life.Err() == nil; sleep(s.life, sweepInterval) {
		if err := s.sweepOnce(s.life, recordRemains, contentRemains); err != nil && s.life.Err() == nil {
			s.log.Warn("cannot remove traces of removed records; will try again", "error", err)
		}
	}
}

// sweepOnce erases what is older than that for records, and for content.
func (s *Store) sweepOnce(ctx context.Context, records, content time.Duration) error {
	for from, more := (wire.ID{}), true; more; {
		var old []consensus.Key
		n := 0
		err := s.records.Scan(ctx, from, lastID, func(id wire.ID, r nodelink.State, _ func() ([]byte, error)) bool {
			if n++; n > sweepBatch {
				from = id
				return false
			}
			remains := records
			if format.RecordKindOf(r.UserFlags) == format.RecordChunk {
				remains = content
			}
			if !r.Exists && r.Index > 0 && age(r.Timestamp) > remains {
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

// age returns how long ago something was written.
func age(t wire.Time) time.Duration { return time.Since(time.Unix(int64(t.Sec), int64(t.Nsec))) }
