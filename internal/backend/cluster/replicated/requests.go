package replicated

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// requests implements nodelink.Replicator, which serves the tools that connect to this member's
// node.
type requests struct{ *KV }

func (r requests) Write(ctx context.Context, flags wire.Flags, io wire.IOAttr, data []byte) error {
	if err := r.await(ctx); err != nil {
		return err
	}
	if err := r.refusal(); err != nil {
		return err
	}
	ts := kv.TimestampOf(io.Timestamp)
	if format.RecordKindOf(io.UserFlags) == format.RecordChunk {
		return r.writeChunk(ctx, io.ID, Attributes{ts, io.UserFlags}, [][]byte{slices.Clone(data)}, func() {})
	}
	if flags&wire.FlagUseReserve == 0 && !r.records.HasRoom(len(data)) {
		return wire.ErrNoSpace
	}
	if !isReplicated(io.UserFlags) {
		// The record is a tool's topology log (see package groups), so store it only on this
		// member. changeOf lets the write use the reserved disk space. A tool needs that on a full
		// disk, because it must write its topology log before it can delete anything.
		wait, err := r.records.Put(ctx, io.ID, changeOf(consensus.Record{Timestamp: uint64(ts), Flags: io.UserFlags, Data: data}), false)
		if err != nil {
			return err
		}
		return wait(ctx)
	}
	c := consensus.Change{
		Key: consensus.Key(io.ID), Append: io.Flags&wire.IOAppend != 0, Timestamp: uint64(ts), Flags: io.UserFlags, Data: data,
		IfNotNewer: io.Flags&wire.IOCASTimestamp != 0,
	}
	if io.Flags&wire.IOCompareAndSwap != 0 {
		c.IfSum = &io.Parent
	}
	return r.change(asTool(ctx), c)
}

func (r requests) Remove(ctx context.Context, id wire.ID) error {
	if err := r.await(ctx); err != nil {
		return err
	}
	old, err := r.records.Get(ctx, id, false)
	if err != nil {
		return err
	}
	return r.remove(asTool(ctx), id, format.RecordKindOf(old.UserFlags) == format.RecordChunk)
}

func (r requests) ReadBarrier(ctx context.Context) error {
	if err := r.await(ctx); err != nil {
		return err
	}
	return statusOf(r.Member().ReadBarrier(ctx))
}

func (r requests) Restore(ctx context.Context, id wire.ID, damaged bool) error {
	return r.restore(ctx, id, damaged)
}

// await waits until the store has started.
func (r requests) await(ctx context.Context) error {
	select {
	case <-r.ready:
		return nil
	case <-r.ctx.Done():
		return wire.ErrAgain
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
