package storagecmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// rewriteFuture implements "fsck --rewrite-future", which repairs records whose timestamps are in
// the future because a clock was ahead.
//
// Outside a cluster, it refuses to run while a registry is running. With an embedded node, it
// checks whether the data directory is in use. With external nodes, it checks whether any registry
// has run in the last 40 minutes, unless --offline is given.
func (f *repairFlags) rewriteFuture(cmd *cobra.Command, flags *local.Flags) error {
	settings, err := flags.LoadExisting()
	if err != nil {
		return err
	}
	if err := backend.InUse(settings.Storage); err != nil && !backend.IsMember(settings.Storage) {
		return fmt.Errorf("all registries must be stopped: %w", err)
	}
	f.options.Rename = func(list string) string { return db.CurrentReviewList(list, time.Now(), settings.Storage.KeepDeleted) }
	return f.run(cmd, flags, func(ctx context.Context, s *backend.Storage, opt fsck.Options) (*fsck.Report, error) {
		if settings.Storage.Embedded == "" && !opt.Offline {
			if err := requireStoppedRegistries(ctx, s); err != nil {
				return nil, err
			}
		}
		return fsck.RewriteFuture(ctx, s, opt)
	})
}

// requireStoppedRegistries returns an error if a registry seems to be running on these Elliptics
// nodes. A running registry collects garbage periodically, so a recent collection is taken as the
// sign of one. If its clock is still ahead, such a registry would write more future timestamps
// during the repair.
func requireStoppedRegistries(ctx context.Context, s *backend.Storage) error {
	records := s.Store()
	store, err := images.New(records, images.Options{})
	if err != nil {
		return err
	}
	at, until, err := gc.New(store, gc.Options{}).LastRun(ctx)
	if err != nil {
		return err
	}
	if time.Now().After(until) {
		return nil
	}
	return fmt.Errorf("a registry was running at %s: stop all registries, and try again after %s; if you are sure that none is running, add --offline to skip the wait",
		at.Format(time.RFC3339), until.Format(time.RFC3339))
}
