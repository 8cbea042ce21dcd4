package registry

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

// startBackup runs the backup in the background. Call the returned function at shutdown, after the
// last requests have finished. That function backs up the remaining changes, and waits until the
// backup has stopped.
func (h *Registry) startBackup(ctx context.Context) (stop func()) {
	b := h.Backup
	if b == nil {
		return func() {}
	}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var backup sync.WaitGroup
	if options.ReadOnly(h.Settings.Config) {
		backup.Go(func() { b.Watch(running) })
		return func() { cancel(); backup.Wait() }
	}
	backup.Go(func() { b.Run(running) })
	announced := make(chan struct{})
	skipAnnouncement := context.AfterFunc(ctx, func() {
		defer close(announced)
		ctx, cancel := context.WithTimeout(running, announceTimeout)
		defer cancel()
		// Ask the other cluster members to keep running until this member has made its final
		// backup. The error can be ignored: if the storage has no quorum, the final backup will
		// fail too, and will log the cause.
		_ = b.AnnounceStop(ctx)
	})
	return func() {
		if !skipAnnouncement() {
			<-announced
		}
		h.finishBackup(running, b)
		cancel()
		backup.Wait()
	}
}

const announceTimeout = 2 * time.Second

// finishBackup backs up the last changes before a shutdown, and logs whether the bucket now has all
// changes.
func (h *Registry) finishBackup(ctx context.Context, b *bucket.Backup) {
	timeout := cmp.Or(h.Settings.Config.Bucket.StopTimeout, config.DefaultStopTimeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := systemd.Stopping("backing up the last changes"); err != nil {
		h.log.Warn(err.Error())
	}
	// Only a configured timeout is used up by retries, so that an outage of the bucket does not
	// delay the shutdown of a registry whose disk keeps the changes anyway.
	status, err := b.Finish(ctx, h.Settings.Config.Bucket.StopTimeout)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("not finished within bucket.stoptimeout (%v)", timeout)
		if status.Error != "" {
			err = fmt.Errorf("%w: %s", err, status.Error)
		}
	}
	switch {
	case status.State == bucket.StateDrill:
	case err != nil:
		synced := "never"
		if !status.Synced.IsZero() {
			synced = status.Synced.Format(time.RFC3339)
		}
		h.log.Warn(`the bucket may lack the last changes; run "bucket sync" before you discard the registry's data`,
			"synced", synced, "pending_blobs", status.PendingBlobs, "pending_bytes", status.PendingBytes, "error", err)
	case status.ProblemCount > 0:
		h.log.Warn(`the bucket has all changes, except for damaged items; "bucket status" lists them`, "snapshot", status.Snapshot, "items", status.ProblemCount)
	default:
		h.log.Info("the bucket has all changes", "snapshot", status.Snapshot)
	}
}
