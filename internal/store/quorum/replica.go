package quorum

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Replica names one group's copy of a record, a log, or a chunk.
type Replica struct {
	Group uint32
	Flags uint64 // the value's user flags, which determine its format
	Key   string
}

func recordReplica(group uint32, name string) Replica {
	return Replica{group, format.RecordFlags(name), format.RecordKey(name)}
}

// reportDamage calls Options.OnDamagedReplica if a read has found the replica unreadable.
func (gs *Groups) reportDamage(r Replica, readErr error) {
	if kv.IsUnreadable(readErr) {
		gs.opt.OnDamagedReplica(r)
	}
}

// VerifyReplica reads an entire replica. The error satisfies kv.IsDamage if a checksum does not
// match. A missing replica is not an error.
func (gs *Groups) VerifyReplica(ctx context.Context, r Replica) error {
	tail, err := readTail(ctx, gs.Store.Read, r.Group, r.Key, Mark{}, Unlimited)
	if err != nil {
		return err
	}
	if len(tail.Data) == 0 {
		return nil
	}
	return verify(r.Flags, tail.Data)
}

func verify(flags uint64, value []byte) error {
	switch {
	case format.IsLog(flags):
		if _, isIntact := format.Frames(flags, value); !isIntact {
			return format.ErrDamaged
		}
		return nil
	case flags == format.FlagsChunk:
		name, err := format.ParseChunkName(value)
		if err != nil {
			return err
		}
		return format.CheckChunk(name.Extent, name.Number, name.Size, value)
	}
	_, err := format.DecodeRecord("", value)
	return err
}
