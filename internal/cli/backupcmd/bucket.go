package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
)

// Bucket returns the command "bucket".
func Bucket() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bucket",
		Short: "Show and control the continuous backup to an S3 bucket",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(bucketStatusCommand(), bucketSyncCommand(), bucketSnapshotsCommand(), bucketPolicyCommand(), bucketClaimCommand(), bucketDropCommand())
	return cmd
}

// bucketTool holds the settings, open storage, and output flags of a command that works on a
// registry's backup bucket.
type bucketTool struct {
	cmd      *cobra.Command
	settings *config.Settings
	storage  *backend.Storage
	store    *images.Store
	report   *cli.ReportFlags
}

// bucketToolCommand adds the storage and report flags to cmd, and makes cmd open an existing
// registry and call run. It returns cmd.
func bucketToolCommand(cmd *cobra.Command, run func(t *bucketTool, args []string) error) *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Long += cli.ExitHelp
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		settings, err := flags.LoadFor(&report)
		if err != nil {
			return err
		}
		return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
			return run(&bucketTool{cmd, settings, s, store, &report}, args)
		})
	})
	return cmd
}

// text returns the writer for output that is meant for people.
func (t *bucketTool) text() io.Writer {
	if t.report.Quiet {
		return io.Discard
	}
	return cli.PrintableLines(t.report.Text(t.cmd.OutOrStdout()))
}

// isAlone reports whether this command has opened the data directory itself, which means that no
// registry server is running on the directory.
func (t *bucketTool) isAlone() bool { return t.storage.Node != nil && t.storage.Cluster == nil }

var errNoBucket = cli.Usagef(`this registry has no bucket; start it with "serve --bucket s3://BUCKET/PREFIX", or give a --config with a bucket section`)

// status returns the backup status that the registry has stored. If that status has no bucket URL,
// because the registry has never connected to its bucket, the configured URL is filled in.
func (t *bucketTool) status() (bucket.Status, error) {
	s, err := bucket.ReadStatus(t.cmd.Context(), t.store)
	s.URL = cmp.Or(s.URL, t.settings.Config.Bucket.URL)
	if err == nil && s.URL == "" {
		err = errNoBucket
	}
	return s, err
}

// open returns the bucket in the configuration. If none is configured, it returns the bucket that
// the registry last used.
func (t *bucketTool) open() (b *layout.Bucket, err error) {
	if t.settings.Config.Bucket.URL != "" {
		b, err = options.Bucket(t.settings)
	} else {
		var s bucket.Status
		if s, err = t.status(); err != nil {
			return nil, err
		}
		b, err = options.BucketAt(t.settings.Config, s.URL)
	}
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return b, nil
}

// backup returns a Backup for the registry's bucket. This Backup never expires snapshots, and never
// moves layers between the disk and the bucket. Those tasks depend on the settings bucket.history
// and bucket.local, and the command may not have the same settings as the running registry.
func (t *bucketTool) backup() (*bucket.Backup, error) {
	b, err := t.open()
	if err != nil {
		return nil, err
	}
	evict.Attach(t.store, b, nil)
	marker := t.marker()
	return bucket.New(t.store, b, bucket.Options{
		KeepInPlace: true, Command: true, Marker: marker.Read, InheritMarker: marker.Inherit, Setup: t.settings.Config.SetupValue(),
		Settings: func() *layout.Settings { return nil }, // Only a server's settings are the registry's.
		Tokens:   tokens.New(t.storage.Store(), tokens.Options{}).Save, Exclusive: t.isAlone(), Logger: slog.Default(),
	}), nil
}

// marker returns the store's record of its past logins.
func (t *bucketTool) marker() exposure.Stored {
	return exposure.Stored{Settings: t.settings, Records: t.storage.Store(), HadSection: traffic.ReadHabits(t.settings).HadSection}
}

// remindOfLogins tells an operator who works without the configuration that the server needs it.
func (t *bucketTool) remindOfLogins() {
	if m, err := t.marker().Read(t.cmd.Context()); err == nil && m.Logins && t.settings.File == "" {
		fmt.Fprintln(t.text(), "this registry has had logins, so it needs a configuration with them at its next start")
	}
}

// sync waits until the backup is up to date. If no running registry is uploading to the bucket,
// sync performs the backup itself.
func (t *bucketTool) sync(timeout time.Duration) (bucket.Status, error) {
	s, err := t.status()
	if err != nil {
		return s, err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(t.cmd.Context(), timeout)
	defer cancel()
	if s.State != bucket.StateDrill && (!s.Running || t.isAlone()) {
		b, err := t.backup()
		if err != nil {
			return s, err
		}
		running.Go(func() { b.Run(ctx) })
	}
	show := cli.StartProgress(t.cmd, t.report.Quiet)
	defer show.End()
	var total int64
	s, err = bucket.Sync(ctx, t.store, func(s bucket.Status) {
		total = max(total, s.PendingBytes)
		show.Update(cli.Stage{Name: "uploading", Done: total - s.PendingBytes, Total: total, Unit: cli.UnitBytes})
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
		err = fmt.Errorf("not finished after %v; run the command again, or raise --timeout", timeout)
	}
	return s, err
}

// defaultSyncTimeout is the default time limit for waiting until the backup is up to date. A long
// limit is harmless, because an error from the bucket ends the wait immediately.
const defaultSyncTimeout = 24 * time.Hour

// finish prints the backup status. If good is false, it returns an error that makes the command
// exit with status 1.
func (t *bucketTool) finish(s bucket.Status, good bool) error {
	printBucketStatus(t.text(), s)
	// Print the list even if it is empty, because scripts iterate over it to drop each branch.
	document := struct {
		bucket.Status
		SupersededBranches []string `json:"superseded_branches"`
	}{s, append([]string{}, s.SupersededBranches...)}
	err := t.report.Write(t.cmd.OutOrStdout(), document)
	if err == nil && !good {
		err = cli.ProblemsError{Err: fmt.Errorf("the state of the backup is %q", s.State)}
	}
	return err
}

// finishSync prints the backup status after a sync. It fails if some data cannot be backed up, or
// if another copy of the registry also writes to the bucket. It does not require the state "in
// sync", because images that were pushed during a long sync may not be backed up yet.
func (t *bucketTool) finishSync(s bucket.Status, err error) error {
	if s.IsRolledBack() {
		return t.finish(s, false)
	}
	if s.Standing == bucket.Behind {
		printBucketStatus(t.text(), s)
	}
	if err != nil {
		return err
	}
	return t.finish(s, s.ProblemCount == 0 && len(s.OpenBranches) == 0)
}

func printBucketStatus(w io.Writer, s bucket.Status) {
	row := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-9s %s\n", name, fmt.Sprintf(format, args...))
	}
	row("bucket", "%s", s.URL)
	row("state", "%s", s.State)
	if s.Synced.IsZero() {
		row("synced", "no complete snapshot yet")
	} else {
		row("synced", "up to %s (%v ago)", s.Synced.Local().Format(time.RFC3339), time.Since(s.Synced).Round(time.Second))
		row("snapshot", "%s", s.Snapshot)
	}
	if s.Running && s.Counted {
		row("stored", "%s, %s", cli.Plural(s.Blobs, "blob"), cli.Size(s.Bytes))
		row("pending", "%s, %s", cli.Plural(s.PendingBlobs, "blob"), cli.Size(s.PendingBytes))
	}
	if s.Evicts {
		row("evicted", "%s, %s", cli.Plural(s.EvictedBlobs, "blob"), cli.Size(s.EvictedBytes))
	} else {
		row("evicted", "nothing; the disk has all layers")
	}
	if s.ReturningBlobs > 0 {
		row("returning", "%s", cli.Plural(s.ReturningBlobs, "blob"))
	}
	if r := s.Recovery; r != nil {
		row("recovered", "at %s, from the snapshot of %s", r.Time.Local().Format(time.RFC3339), r.Taken.Local().Format(time.RFC3339))
		if r.Unclean {
			row("", "the previous registry did not stop cleanly, so its changes after that snapshot are lost")
		}
		for _, p := range r.Problems {
			row("", "%s", p)
		}
		if n := r.ProblemCount - len(r.Problems); n > 0 {
			row("", "the log of that start lists %d more", n)
		}
	}
	for _, line := range s.Advice() {
		fmt.Fprintln(w, line)
	}
	if len(s.SupersededBranches) > 0 && s.ReadOnly == "" {
		fmt.Fprintf(w, "superseded branches keep snapshots that are not in this registry's history until you run \"bucket drop --after-fork BRANCH\": %s\n", strings.Join(s.SupersededBranches, ", "))
	}
}

func bucketStatusCommand() *cobra.Command {
	return bucketToolCommand(&cobra.Command{
		Use:   "status",
		Short: "Show how far the backup lags",
		Long: `Show the time up to which the registry can be restored from its bucket, as the registry
last found it. Any state other than "in sync" counts as a problem.`,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
	}, func(t *bucketTool, _ []string) error {
		s, err := t.status()
		if err != nil {
			return err
		}
		// The stored status can be out of date: after a server crashes, it still says "running"
		// until the server's lease on the backup expires. If no server is running on the data
		// directory, report the backup as stopped.
		if t.isAlone() && s.Running {
			s.Running = false
			if s.ReadOnly == "" {
				s.State = bucket.StateStopped
			}
		}
		return t.finish(s, s.State == bucket.StateInSync)
	})
}

func bucketSyncCommand() *cobra.Command {
	var timeout time.Duration
	cmd := bucketToolCommand(&cobra.Command{
		Use:   "sync",
		Short: "Wait until everything can be restored from the bucket",
		Long: `Compare the whole registry with a new listing of the bucket, upload what is missing, and
return when every change that was acknowledged before the command can be restored. A
running registry does this work. Otherwise, the command does it, and needs the bucket's
credentials.`,
		Args: cobra.NoArgs,
	}, func(t *bucketTool, _ []string) error { return t.finishSync(t.sync(timeout)) })
	cmd.Flags().DurationVar(&timeout, "timeout", defaultSyncTimeout, "how long to wait")
	return cmd
}

func bucketClaimCommand() *cobra.Command {
	var takeOver, apply bool
	cmd := bucketToolCommand(&cobra.Command{
		Use:   "claim",
		Short: "Make this registry the only one that writes to the bucket",
		Long: `Continue the backup on a new branch that supersedes all others, and then sync. This ends a
conflict after a data directory was copied or rolled back, and makes a superseded registry
or a drill writable. Every other registry on the bucket becomes read-only. The last
snapshots that those registries wrote stay until "bucket drop" deletes them.

The command lists the tags, revocations, purges, blocks, withdrawals, and findings that only
those snapshots have. They remain a problem until you import, apply, or drop them. If this
registry was started on an older disk, the command applies all but the tags by itself.

The purges that --apply repeats cannot be undone. With --take-over, the evicted layers that
the bucket lacks are lost.`,
		Args: cobra.NoArgs,
	}, func(t *bucketTool, _ []string) error {
		b, err := t.backup()
		if err != nil {
			return err
		}
		err = local.WithAudit(t.settings, false, &access.Record{Action: "bucket claim"}, func() error {
			if err := t.adopt(b, apply); err != nil {
				return err
			}
			_, err := b.Claim(t.cmd.Context(), takeOver)
			return err
		})
		if errors.Is(err, bucket.ErrForeign) || errors.Is(err, bucket.ErrEvictedMissing) {
			return cli.ProblemsError{Err: err}
		} else if err != nil {
			return asChoiceError(err)
		}
		t.remindOfLogins()
		return t.finishSync(t.sync(defaultSyncTimeout))
	})
	cmd.Flags().BoolVar(&takeOver, "take-over", false, "also claim the bucket of an unrelated registry, or one that lacks the evicted layers, which are then lost")
	cmd.Flags().BoolVar(&apply, "apply", false, "also apply the revocations, purges, blocks, withdrawals, and findings of other registries' branches; a purge cannot be undone")
	return cmd
}

// adopt applies the decisions about security that the registry lacks, and prints them. See
// bucket.Backup.Adopt for foreign.
func (t *bucketTool) adopt(b *bucket.Backup, foreign bool) error {
	ctx := t.cmd.Context()
	s, err := t.status()
	if err == nil && (!s.Running || t.isAlone()) {
		err = b.CheckBehind(ctx, time.Minute) // No server has made this check at its start.
	}
	if err != nil {
		return err
	}
	tokenStore := tokens.New(t.storage.Store(), tokens.Options{})
	done, err := b.Adopt(ctx, foreign, func(ctx context.Context, id string) error {
		if _, err := tokenStore.Revoke(ctx, id); !errors.Is(err, tokens.ErrTokenUnknown) {
			return err
		}
		return nil
	})
	for _, decision := range done.Applied {
		fmt.Fprintln(t.text(), "applied", decision)
	}
	for _, reason := range done.Refused {
		fmt.Fprintln(t.text(), "cannot apply", reason)
	}
	return err
}

// DropReport is the JSON output of "bucket drop".
type DropReport struct {
	DryRun bool `json:"dry_run"`
	bucket.Dropped
}

func bucketDropCommand() *cobra.Command {
	var consent cli.Consent
	var afterFork bool
	cmd := bucketToolCommand(&cobra.Command{
		Use:   "drop BRANCH",
		Short: "Delete the snapshots of a superseded branch",
		Long: `Delete the snapshots of a branch that a claim or a restore has superseded. Images that only
these snapshots have are then lost, so "import" them first if you need them. If the branch's
registry is still in use, it also loses the layers that it has evicted. This cannot be undone.` + cli.ConsentHelp,
		Args: cobra.ExactArgs(1),
	}, func(t *bucketTool, args []string) error {
		b, err := t.backup()
		if err != nil {
			return err
		}
		result := DropReport{DryRun: consent.IsPreview()}
		err = local.WithAudit(t.settings, result.DryRun, &access.Record{Action: "bucket drop", Source: args[0]}, func() (err error) {
			result.Dropped, err = b.Drop(t.cmd.Context(), bucket.Drop{Branch: args[0], AfterFork: afterFork, DryRun: result.DryRun})
			return err
		})
		printDropped(t.text(), result)
		if err != nil {
			return err
		}
		return t.report.Write(t.cmd.OutOrStdout(), result)
	})
	cmd.Flags().BoolVar(&afterFork, "after-fork", false, "keep the snapshots that lead to this registry's branch")
	consent.Attach(cmd, "delete the snapshots; this cannot be undone", "nothing was deleted; to drop the branch, add --yes, which cannot be undone")
	return cmd
}

func printDropped(w io.Writer, r DropReport) {
	verb := "deleted"
	if r.DryRun {
		verb = "would delete"
	}
	for _, name := range r.Snapshots {
		fmt.Fprintln(w, verb, name)
	}
	if r.Inherited > 0 && r.DryRun {
		fmt.Fprintf(w, "this registry's own history would lose %s; --after-fork keeps them\n", cli.Plural(r.Inherited, "snapshot"))
	}
	if r.Blobs > 0 {
		fmt.Fprintf(w, "the snapshots name %s that this registry does not have, and that the cleanup will delete from the bucket; "+
			"if the branch's registry is still in use with bucket.local, it loses those that it has evicted\n", cli.Plural(r.Blobs, "blob"))
	}
}
