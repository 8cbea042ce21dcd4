package bucket

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

var (
	storageHealed  = problem.Define("storage-healed", problem.Notice)
	backupRefilled = problem.Define("backup-refilled", problem.Notice)
)

const (
	// repairInterval is how often the leader looks for reports of damage.
	repairInterval = 2 * time.Second
	// maxHealPause limits the pause between two attempts to heal the same blob.
	maxHealPause = time.Hour
	// refillSpacing is the shortest time between two refills. It limits the traffic if something
	// keeps deleting objects.
	refillSpacing = time.Hour
	// repairNoticePeriod is how long the status mentions a repair.
	repairNoticePeriod = 7 * 24 * time.Hour
)

// repairLoop ignores errors of the storage, because the rounds report them.
func (l *leader) repairLoop(ctx context.Context) {
	var retries map[digest.Digest]time.Time
	var written <-chan struct{}
	for loop.Rest(ctx, written, repairInterval, interval) == nil {
		written = l.opt.Writes.Next()
		_ = l.refill(ctx)
		retries = l.heal(ctx, retries)
		if len(retries) > 0 {
			written = nil // No write announces that a retry is due.
		}
	}
}

// heal fetches the damaged blobs from the bucket. It takes and returns the times at which failed
// attempts are repeated.
func (b *Backup) heal(ctx context.Context, retries map[digest.Digest]time.Time) map[digest.Digest]time.Time {
	damaged, err := b.store.Records().Damaged(ctx)
	if err != nil {
		return retries
	}
	next := make(map[digest.Digest]time.Time)
	for _, damage := range damaged {
		name, isBlob := strings.CutPrefix(damage.Record.Name, db.BlobKey(""))
		if !isBlob || !images.CanHeal(damage.Record) {
			continue
		}
		d := digest.Digest(name)
		if b.opt.Now().Before(retries[d]) {
			next[d] = retries[d]
			continue
		}
		if err := evict.Heal(ctx, b.store, b.bucket, d, damage.Record); err != nil && ctx.Err() == nil {
			b.opt.Logger.Warn("cannot repair a damaged blob from the bucket", "digest", d, "reason", err)
			b.noteRefusal(d, err)
			// Waiting for as long as the damage has lasted doubles the pause each time.
			now := b.opt.Now()
			next[d] = now.Add(min(now.Sub(damage.Reported).Abs(), maxHealPause))
		}
	}
	return next
}

// refill requests the sync that uploads missing objects, and records the result of that sync.
func (b *Backup) refill(ctx context.Context) error {
	repairs, err := state.RepairsRecord.Load(ctx, b.store)
	r := &repairs.Value
	if err != nil {
		return err
	}
	if r.Missing == "" {
		return nil
	}
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return err
	}
	if !saved.Value.MayWrite() {
		return nil
	}
	now := b.opt.Now()
	if r.StillMissing(&saved.Value) == "" {
		refilled, err := b.isRefilled(ctx, r, &saved.Value.Synced)
		if err != nil {
			return err
		}
		if refilled {
			r.Refilled = now
		}
		r.Missing = ""
		r.Sample = nil
		return repairs.Save(ctx)
	}
	requested, err := state.LastRequest(ctx, b.store)
	if err != nil {
		return err
	}
	if requested >= r.Request || now.Sub(r.Requested).Abs() < refillSpacing {
		return nil
	}
	if _, err := state.RequestSync(ctx, b.store); err != nil {
		return err
	}
	b.opt.Logger.Warn("objects have disappeared from the bucket; uploading those that the disk has", "missing", r.Missing)
	r.Requested = now
	return repairs.Save(ctx)
}

// isRefilled reports whether a finished sync has uploaded missing objects, and has lost none. Some
// blobs of the sample may stay missing, because the backup omits deleted images.
func (b *Backup) isRefilled(ctx context.Context, r *state.Repairs, synced *state.Checkpoint) (bool, error) {
	if synced.ProblemCount > 0 {
		return false, nil
	}
	for _, d := range r.Sample {
		objects, err := b.bucket.ObjectsOf(ctx, d)
		if err != nil {
			return false, err
		}
		if len(objects) > 0 {
			return true, nil
		}
	}
	return len(r.Sample) == 0, nil
}

// RepairNotices reports the recent repairs, because their causes may still exist.
func (b *Backup) RepairNotices(ctx context.Context) (list []problem.Problem, _ error) {
	repairs, err := state.RepairsRecord.Load(ctx, b.store)
	r := &repairs.Value
	if b.opt.Now().Sub(r.Healed) < repairNoticePeriod {
		list = append(list, storageHealed.New(
			fmt.Sprintf("Damaged blobs were repaired from the bucket, most recently %s at %s.", r.HealedBlob, r.Healed.UTC().Format(time.RFC3339)),
			`Check the disk, and run "repair" to find any other damage. This notice ends after a week.`))
	}
	if b.opt.Now().Sub(r.Refilled) < repairNoticePeriod {
		list = append(list, backupRefilled.New(
			fmt.Sprintf("Objects had disappeared from the bucket, and the backup was refilled from the disk at %s.", r.Refilled.UTC().Format(time.RFC3339)),
			"Check that no lifecycle rule or script deletes objects. Older snapshots may remain incomplete. This notice ends after a week."))
	}
	return list, err
}
