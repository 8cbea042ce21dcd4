package check

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// writeReplica sends a repair to one group. If dnet_ioserv was killed between the updates of a
// record's two headers, it permanently rejects reads and writes of that key, but still removes it.
// So writeReplica removes such a replica first, provided that w replaces it entirely.
//
// The group then briefly reports the key as missing. Callers therefore repair the other groups
// first, so that every majority has all acknowledged writes.
func (c *Checker) writeReplica(ctx context.Context, group uint32, key string, w kv.Write) error {
	groups := c.groups.Store
	rejection := groups.Write(ctx, group, key, w)
	if w.Append || !errors.Is(rejection, wire.ErrInvalid) {
		return rejection
	}
	v, err := groups.Read(ctx, group, key, 0, 1)
	v.Release()
	if !errors.Is(err, wire.ErrInvalid) {
		return rejection
	}
	if err := groups.Remove(ctx, group, key); err != nil {
		return fmt.Errorf("%w, and %w", rejection, err)
	}
	w.Append = format.IsLog(w.Flags) // A registry may have appended since the removal.
	return groups.Write(ctx, group, key, w)
}
