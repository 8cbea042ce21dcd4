package quorum

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Syncer is like kv.Deferrer.Syncer. It returns nil if the store is not a kv.Deferrer.
func (gs *Groups) Syncer() func(context.Context) error {
	store, ok := gs.Store.(kv.Deferrer)
	if !ok {
		return nil
	}
	sync := store.Syncer()
	if sync == nil {
		return nil
	}
	return func(ctx context.Context) error {
		return gs.Write(ctx, 0, func(ctx context.Context, _ uint32) error { return sync(ctx) }, nil)
	}
}
