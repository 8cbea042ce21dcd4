package replicated

import (
	"cmp"
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// records implements consensus.Records. Its Scan leaves out chunks and the records that are local
// to this member.
type records struct {
	all       nodelink.Records
	ctx       context.Context
	bootstrap bool          // whether records that predate the Raft log count as replicated (Config.Bootstrap)
	damaged   func(wire.ID) // called when a scan hits a damaged record; must not block
}

// beforeLog is the log index that is reported for records that were written before the Raft log
// existed.
const beforeLog = 1

var lastID = wire.ID(slices.Repeat([]byte{0xff}, wire.IDSize))

// isReplicated reports whether a record with these flags is changed through the log.
func isReplicated(flags uint64) bool {
	return format.RecordKindOf(flags) != format.RecordChunk && flags != format.FlagsRoutes
}

func (r records) Get(k consensus.Key) (consensus.Record, error)  { return r.get(k, true) }
func (r records) Info(k consensus.Key) (consensus.Record, error) { return r.get(k, false) }

func (r records) get(k consensus.Key, data bool) (consensus.Record, error) {
	s, err := r.all.Get(r.ctx, wire.ID(k), data)
	return r.recordOf(s), err
}

func (r records) recordOf(s nodelink.Record) consensus.Record {
	if s.Exists && s.Index == 0 && (r.bootstrap || !isReplicated(s.UserFlags)) {
		s.Index = beforeLog
	}
	return consensus.Record{
		Index: s.Index, Removed: !s.Exists && s.Index > 0, Timestamp: uint64(kv.TimestampOf(s.Timestamp)), Flags: s.UserFlags, Data: s.Data,
	}
}

// changeOf returns the engine.Change that stores a record or its tombstone. The change may use the
// reserved disk space, because it is already committed and every replica must store it, even on a
// full disk.
func changeOf(r consensus.Record) engine.Change {
	c := engine.Change{
		Timestamp: kv.WireTime(format.Timestamp(r.Timestamp)), UserFlags: r.Flags, Index: r.Index,
		Flags: wire.RecordUncommitted, UseReserve: true, Reclaim: true,
	}
	if !r.Removed {
		c.Flags = checksummed
		c.Data = [][]byte{r.Data}
		c.Size = uint64(len(r.Data))
	}
	return c
}

// checksummed holds the flags that Elliptics reports for a record with block checksums.
const checksummed = wire.RecordExtHeader | wire.RecordChunkedCsum

type waitFunc func(context.Context) error

func (w waitFunc) Wait(ctx context.Context) error { return w(ctx) }

func (r records) Put(k consensus.Key, rec consensus.Record) (consensus.Sync, error) {
	wait, err := r.all.Put(r.ctx, wire.ID(k), changeOf(rec), false)
	return waitFunc(wait), err
}

func (r records) Apply(k consensus.Key, rec consensus.Record, more bool) error {
	c := changeOf(rec)
	// No sync is needed, because the log entry is already durable.
	c.Lazy = true
	_, err := r.all.Put(r.ctx, wire.ID(k), c, more)
	return err
}

func (r records) Erase(k consensus.Key) error { return r.all.Erase(r.ctx, wire.ID(k)) }

func (r records) Scan(from consensus.Key, f func(consensus.Key, consensus.Record) bool) error {
	var failed error
	err := r.scanStates(wire.ID(from), lastID, func(id wire.ID, s nodelink.Record, data func() ([]byte, error)) bool {
		if s.Exists {
			s.Data, failed = data()
			if failed != nil {
				if unreadable(failed) {
					r.damaged(id)
				}
				return false
			}
		}
		return f(consensus.Key(id), r.recordOf(s))
	})
	return cmp.Or(failed, err, r.all.Err())
}

// scanStates calls f for the replicated records and tombstones with IDs from first to last, until f
// returns false.
func (r records) scanStates(first, last wire.ID, f func(wire.ID, nodelink.Record, func() ([]byte, error)) bool) error {
	return r.all.Scan(r.ctx, first, last, func(id wire.ID, s nodelink.Record, data func() ([]byte, error)) bool {
		if s.Index == 0 && !s.Exists || s.Exists && !isReplicated(s.UserFlags) || consensus.IsReserved((*consensus.Key)(&id)) {
			return true
		}
		return f(id, s, data)
	})
}
