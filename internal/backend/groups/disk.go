package groups

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var _ kv.DiskChecker = (*KV)(nil)

// CheckDisk implements kv.DiskChecker.
func (s *KV) CheckDisk(ctx context.Context, group uint32, id wire.ID) error {
	return s.checkDisk(ctx, group, id, wire.FlagCheckDisk)
}

// Rewrite implements kv.DiskChecker.
func (s *KV) Rewrite(ctx context.Context, group uint32, id wire.ID) error {
	return s.checkDisk(ctx, group, id, wire.FlagRewrite)
}

// checkDisk asks only the owner of the ID, so it skips a record that has yet to be moved there.
func (s *KV) checkDisk(ctx context.Context, group uint32, id wire.ID, flags wire.Flags) error {
	v, err := s.placements[group].viewForRead(ctx, id)
	if err != nil {
		return err
	}
	_, err = v.owner(s.sessions[group], id).WithTimeout(kv.DiskCheckTimeout).LookupWithFlags(ctx, id, flags)
	return err
}
