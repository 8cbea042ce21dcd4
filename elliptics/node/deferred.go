package node

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// This file implements nodelink.Log.

func (n linkedNode) WriteDeferred(ctx context.Context, group uint32, flags wire.Flags, io wire.IOAttr, data [][]byte, done func()) (func(context.Context) error, error) {
	return n.startWrite(ctx, group, flags, io, data, done, true)
}

func (n linkedNode) ReadNewest(ctx context.Context, group uint32, io *wire.IOAttr) (data []byte, free func(), err error) {
	return n.readWith(ctx, group, io, (*engine.DB).Newest)
}

func (n linkedNode) Pending(group uint32, id wire.ID) func(context.Context) error {
	r, err := n.begin(wire.Header{Group: group, ID: id})
	if err != nil {
		return func(context.Context) error { return err }
	}
	defer r.recycle()
	commit := r.store.Pending(engine.Key(id))
	if commit == nil {
		return nil
	}
	return func(ctx context.Context) error { return n.awaitCommit(ctx, commit.Wait) }
}

func (n linkedNode) Syncer(group uint32) func(context.Context) error {
	if !n.hasOneLog(group) {
		return nil
	}
	r, err := n.begin(wire.Header{Group: group})
	if err != nil {
		return nil
	}
	defer r.recycle()
	// A reopened store would not know that a sync of its predecessor has failed.
	store := r.store
	return func(ctx context.Context) error { return n.awaitCommit(ctx, store.Sync) }
}
