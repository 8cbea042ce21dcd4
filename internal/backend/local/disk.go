package local

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var _ kv.DiskChecker = (*KV)(nil)

// CheckDisk implements kv.DiskChecker.
func (s *KV) CheckDisk(ctx context.Context, _ uint32, id wire.ID) error {
	return s.checkDisk(ctx, id, wire.FlagCheckDisk)
}

// Rewrite implements kv.DiskChecker.
func (s *KV) Rewrite(ctx context.Context, _ uint32, id wire.ID) error {
	return s.checkDisk(ctx, id, wire.FlagRewrite)
}

func (s *KV) checkDisk(ctx context.Context, id wire.ID, flags wire.Flags) error {
	ctx, cancel := context.WithTimeoutCause(ctx, kv.DiskCheckTimeout, wire.ErrTimeout)
	defer cancel()
	return nodelink.Of(s.node).CheckDisk(ctx, s.group, id, flags)
}
