package boot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// An empty registry must not serve requests until it has checked whether its bucket holds a backup.
// Otherwise it would respond with 404 for images that are in the backup. The functions in this file
// make that check during startup, while Progress still handles all requests.

const (
	// maxStartPause is the longest pause before a starting registry retries the check of its
	// storage and its bucket.
	maxStartPause = 8 * time.Second
	// slowAnswer is how long a starting registry waits for its bucket to respond before it logs a
	// warning.
	slowAnswer = 5 * time.Second
	// recoveryReportInterval is how often the progress of a recovery is reported.
	recoveryReportInterval = 2 * time.Second
)

const waitsForBucket = "the registry is empty, and waits for its bucket"

// errNoQuorum means that a cluster member has no records, and cannot reach a quorum to learn
// whether the rest of the cluster is empty too.
var errNoQuorum = errors.New("this machine is empty, and cannot reach a quorum")

// errNoGroups means that too few Elliptics groups have answered to tell whether they are empty.
var errNoGroups = errors.New("cannot check whether the groups are empty")

// checkOpened blocks until it is safe to serve from the opened storage. If the storage is empty
// although the bucket b holds a backup, checkOpened fails, so that clients do not see an empty
// registry. On a single server with bucket.restore, it restores the backup instead of failing. b is
// nil if no bucket is configured.
func (l *Loader) checkOpened(ctx context.Context, storage *backend.Storage, b *layout.Bucket) error {
	if storage.Node != nil && storage.Cluster == nil {
		return l.prepare(ctx, storage, b)
	}
	if b == nil {
		return nil
	}
	// The storage is a running cluster or a set of Elliptics groups. Other processes already use
	// that storage, so this process cannot restore a backup into it. If the storage is empty
	// although the bucket holds a backup, fail with instructions for the operator.
	//
	// A cluster rarely fails here, because Loader.prepare checks the bucket before the cluster is
	// bootstrapped. A cluster has missed that check if it was formed without this bucket, or by an
	// earlier version of the registry.
	remedy := `empty the data directories of all machines, and start them with --restore (bucket.restore)`
	if storage.Cluster == nil {
		remedy = fmt.Sprintf(`run "restore %s --claim --tokens" with this configuration`, b)
	}
	return l.awaitStore(ctx, storage, func(_ *store.Records, store *images.Store) error {
		var stale kv.StaleReads
		err := bucket.CheckUnused(kv.WithStaleReads(ctx, &stale), store, b)
		isRefused := errors.Is(err, bucket.ErrUsed) || errors.Is(err, bucket.ErrForeign)
		switch {
		case isRefused && stale.Used() != nil:
			return errNoQuorum
		case errors.Is(err, bucket.ErrUsed):
			return usedBucketError(b, remedy)
		case isRefused, errors.Is(err, s3.ErrUnavailable), errors.Is(err, bucket.ErrUnchecked), errors.Is(err, bucket.ErrUnfinished), ctx.Err() != nil:
			return err
		case images.IsUnavailable(err) && storage.Cluster == nil:
			return fmt.Errorf("%w: %w", errNoGroups, err)
		}
		// Ignore any other error. A cluster member that cannot read its records must still start,
		// so that it can be repaired. If the cluster is empty although the bucket holds a backup,
		// the other members detect that, because they run the same check.
		return nil
	})
}

// prepare keeps the registry from starting with an empty data directory when the bucket b holds a
// backup. It runs before a single server serves from the directory, and before a member bootstraps
// a cluster with the directory. b is nil if no bucket is configured.
//
// If the directory is empty and the bucket holds a backup, prepare restores the backup if
// bucket.restore is set, and fails otherwise. It waits while the bucket is unavailable.
func (l *Loader) prepare(ctx context.Context, storage *backend.Storage, b *layout.Bucket) error {
	return l.awaitStore(ctx, storage, func(records *store.Records, store *images.Store) error {
		if upgrade.Check(ctx, records) != nil {
			// Either the store holds images in an older format, and so is not empty, or the check
			// has failed. Continue the startup in both cases. The registry repeats the check, and
			// handles its error.
			return nil
		}
		// If the registry is empty, CheckUnused contacts the bucket. That call can block for a
		// minute if the bucket is unreachable, so tell the operator what the startup is waiting
		// for.
		slow := time.AfterFunc(slowAnswer, func() {
			l.starting.say(waitsForBucket)
			l.log.Warn(waitsForBucket)
		})
		err := bucket.CheckUnused(ctx, store, b)
		slow.Stop()
		if l.settings.Config.Bucket.Restore && (errors.Is(err, bucket.ErrUsed) || errors.Is(err, bucket.ErrUnfinished)) {
			return l.recoverFrom(ctx, b, storage, records, store)
		}
		if errors.Is(err, bucket.ErrUsed) {
			return usedBucketError(b, fmt.Sprintf(`add --restore (bucket.restore), or run "restore %s --claim --tokens" on this data directory`, b))
		}
		if errors.Is(err, bucket.ErrUnfinished) && b != nil {
			return fmt.Errorf("%w, or add --restore (bucket.restore) to load the newest snapshot", err)
		}
		if images.IsLost(err) {
			// A damaged store is not empty. Let the registry start, because fsck may need a running
			// registry to repair the store.
			return nil
		}
		if err != nil {
			return err
		}
		return l.checkFirstStart(ctx, store, b)
	})
}

// checkFirstStart handles a registry that was asked to recover, but has found nothing to load. If
// the registry is empty, the prefix may be mistyped.
func (l *Loader) checkFirstStart(ctx context.Context, store *images.Store, b *layout.Bucket) error {
	if !l.settings.Config.Bucket.Restore {
		return nil
	}
	isNew, err := bucket.IsNew(ctx, store)
	switch {
	case images.IsLost(err):
	case err != nil:
		return err
	case isNew && l.settings.MustRestore:
		return fmt.Errorf("%s %w; check the prefix, or omit --restore to start an empty registry", b, restore.ErrNoBackup)
	case isNew:
		l.log.Info("the prefix holds no backup to recover, so the registry starts empty", "bucket", b.String())
	}
	return nil
}

func usedBucketError(b *layout.Bucket, remedy string) error {
	return fmt.Errorf("this registry is empty, but %s already holds a backup; to recover it, %s; to begin a new backup, choose another prefix", b, remedy)
}

// awaitStore is like await, and gives each attempt a temporary store.
func (l *Loader) awaitStore(ctx context.Context, storage *backend.Storage, attempt func(*store.Records, *images.Store) error) error {
	return l.await(ctx, func() error { return l.withOwnStore(storage, attempt) })
}

// await calls attempt, and retries with backoff for as long as the error is temporary, such as an
// unavailable bucket or a missing quorum.
func (l *Loader) await(ctx context.Context, attempt func() error) error {
	defer l.starting.blocked.Store(nil)
	var logged string
	for pause := time.Second; ; pause = min(2*pause, maxStartPause) {
		err := attempt()
		reason := waitReason(err)
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if reason == "" {
			return err
		}
		// Show the error itself only in the log and in the local status. Clients cannot be
		// authenticated during startup, so they get only the general reason.
		l.starting.blocked.Store(new(l.blockedStatus(reason, err)))
		l.starting.say(reason + "; the log has the details")
		if err.Error() != logged {
			logged = err.Error()
			l.log.Warn(reason, "error", err)
		}
		if err := sleep.For(ctx, pause); err != nil {
			return err
		}
	}
}

// waitReason returns a message that says what the startup is waiting for, if err is a temporary
// error. It returns "" if err is nil, or if a retry would not help.
func waitReason(err error) string {
	switch {
	case errors.Is(err, s3.ErrUnavailable):
		return waitsForBucket + ", which is unavailable"
	case errors.Is(err, bucket.ErrOvertaken):
		return "the recovery waits until the previous registry has stopped writing to the bucket"
	case errors.Is(err, errNoQuorum):
		return "the registry waits for other machines of its cluster"
	case errors.Is(err, errNoGroups):
		return "the registry waits for its Elliptics groups"
	}
	return ""
}

// withOwnStore calls f with a new, temporary store, so that f sees no cached data. The store
// enforces no policies, because the current policies must not prevent the restore of images that
// were accepted earlier.
func (l *Loader) withOwnStore(storage *backend.Storage, f func(*store.Records, *images.Store) error) (err error) {
	opt, err := options.Images(l.settings, l.log)
	if err != nil {
		return err
	}
	opt.Rules = nil
	opt.ReadOnly = false
	records, closeStore, err := storage.NewStore()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	store, err := images.New(records, opt)
	if err != nil {
		return err
	}
	return f(records, store)
}

// recoverFrom makes one attempt to restore the backup in the bucket b into the empty store.
func (l *Loader) recoverFrom(ctx context.Context, b *layout.Bucket, storage *backend.Storage, records *store.Records, store *images.Store) error {
	opt := restore.Options{
		Claim: !options.ReadOnly(l.settings.Config), Jobs: restore.DefaultJobs, Room: storage.Free, Erase: storage.Erase,
		Tokens: tokens.New(records, tokens.Options{}).Restore, TempDir: l.settings.Storage.Embedded, Quotas: l.settings.Policy,
		WithoutConfig: l.settings.File == "", Setup: l.settings.Config.SetupValue(),
	}
	if opt.Claim {
		// The claim checks the marker again. This check only spares the operator a long wait.
		marker, err := bucket.ReadMarker(ctx, b)
		if err != nil {
			return err
		}
		if err := l.checkMarker(b, marker); err != nil {
			return err
		}
	}
	opt.InheritMarker = func(ctx context.Context, marker layout.Marker) error {
		if err := l.checkMarker(b, marker); err != nil {
			return err
		}
		return exposure.Stored{Settings: l.settings, Records: records}.Inherit(ctx, marker)
	}
	if l.settings.Config.Bucket.Local > 0 {
		opt.CopyUpTo = evict.MaxResident
	}
	if ask := l.settings.Config.Bucket.AskOwner; ask == nil || *ask {
		opt.AskOwner = bucket.RollCallTimeout
	}
	r := restore.New(store, b, opt)
	l.log.Info("the registry is empty, and recovers from its bucket", "bucket", b.String())
	began := time.Now()
	stop := l.reportRecovery(ctx, r)
	report, err := r.Recover(ctx)
	stop()
	if errors.Is(err, bucket.ErrOtherSetup) {
		return exposure.Refusal(fmt.Sprintf("cannot recover from %s: %v", b, err))
	}
	if err != nil {
		return err
	}
	l.starting.say("the registry is starting")
	for _, p := range report.Problems {
		l.log.Warn("not recovered: " + p.String())
	}
	for _, note := range report.Notes {
		l.log.Warn(note)
	}
	if report.Unclean {
		l.log.Warn("the previous registry did not stop cleanly, so its last changes may be lost", "after", report.Time.Format(time.RFC3339))
	}
	if slices.ContainsFunc(l.settings.Config.Auth.OIDC, func(o config.OIDC) bool { return o.SignIn }) {
		l.log.Warn(bucket.SignInAdvice)
	}
	l.log.Info("recovered from the bucket", "snapshot", report.Snapshot.String(), "taken", report.Time.Format(time.RFC3339),
		"repositories", len(report.Repositories), "manifests", report.Total.Manifests, "tags", report.Total.Tags, "problems", report.ProblemCount,
		"in_bucket", humanize.IBytes(uint64(report.EvictedBytes)), "took", time.Since(began).Round(time.Millisecond).String())
	return nil
}

// checkMarker refuses a configuration that lacks the logins of the backup in the bucket b.
func (l *Loader) checkMarker(b *layout.Bucket, marker layout.Marker) error {
	if err := exposure.Marker(marker).Check(l.settings); err != nil {
		return fmt.Errorf("cannot recover from %s: %w", b, err)
	}
	return nil
}

// reportRecovery reports the progress of a recovery until the returned function is called.
func (l *Loader) reportRecovery(ctx context.Context, r *restore.Restore) (stop func()) {
	l.starting.blocked.Store(nil)
	l.starting.say(recoveryStatus(r))
	return loop.Start(ctx, func(ctx context.Context) {
		logged := ""
		for range loop.Every(ctx, recoveryReportInterval) {
			status := recoveryStatus(r)
			l.starting.say(status)
			if status != logged {
				l.log.Info(status)
				logged = status
			}
		}
	})
}

// RecoveringReason begins the reason that /readyz gives during a recovery. The command "status"
// recognizes it, also in the responses of other versions.
const RecoveringReason = "the registry is recovering from its bucket"

func recoveryStatus(r *restore.Restore) string {
	const prefix = RecoveringReason + ": "
	if r.IsAsking() {
		return fmt.Sprintf(prefix+"asking for up to %v whether the previous registry still runs", bucket.RollCallTimeout)
	}
	p, _ := r.Progress()
	if p.Repositories == 0 {
		return prefix + "reading the snapshot"
	}
	return fmt.Sprintf(prefix+"loaded %d manifests, and %d of %d repositories", p.Manifests, p.RepositoriesDone, p.Repositories)
}
