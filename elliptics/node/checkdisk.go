package node

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// diskFlags are the flags of a LOOKUP that checkDisk executes.
const diskFlags = wire.FlagCheckDisk | wire.FlagRewrite

// checkDisk does what the request's diskFlags ask for.
func (r *request) checkDisk(ctx context.Context) error {
	key := engine.Key(r.hdr.ID)
	if r.hdr.Flags&wire.FlagRewrite != 0 {
		if r.isReadOnly() {
			return wire.ErrReadOnly
		}
		return r.store.Rewrite(ctx, key)
	}
	err := r.conn.node.withDiskSlot(func() error { return r.store.CheckDisk(ctx, key) })
	if errors.Is(err, engine.ErrOnlyCached) {
		return wire.ErrOnlyCached
	}
	return err
}

func (n linkedNode) CheckDisk(ctx context.Context, group uint32, id wire.ID, flags wire.Flags) error {
	r, err := n.begin(wire.Header{Command: wire.CmdLookup, Flags: flags, Group: group, ID: id})
	if err != nil {
		return err
	}
	return r.await(ctx, func() error { return r.checkDisk(ctx) })
}
