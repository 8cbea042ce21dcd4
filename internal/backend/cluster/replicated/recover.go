package replicated

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// Recover makes the replica in a node a cluster of its own, with id as its only member, and replaces a note.
// Last is when the newest change was made that is in its log.
func Recover(ctx context.Context, n *node.Node, group uint32, id uint64, note string, text []byte) (last time.Time, err error) {
	all, err := nodelink.Replicate(n, group, requests{&Store{ready: make(chan struct{}), life: ctx}})
	if err != nil {
		return last, err
	}
	newest, index, err := consensus.Recover(consensus.Config{ID: id, Records: records{all, ctx, true, func(wire.ID) {}}})
	if err != nil {
		return last, err
	}
	wait, err := all.Put(ctx, wire.ID(noteKey(note)), nodelink.State{Index: index, Exists: true, Data: text}, false, false)
	if err == nil {
		err = wait(ctx)
	}
	return time.Unix(0, int64(newest)), err
}
