package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

const restoreHelp = `Fill an empty data directory from the backup in a bucket. The result is a single server,
which can then grow into a cluster. With a --config that names Elliptics groups, the command
fills those empty groups instead. To add images to an existing registry, use "import".

With --claim, the result replaces the registry that wrote the backup, and that registry
becomes read-only if it still runs. If it has had logins, so must the result. With --drill,
the result is read-only, and nothing is written to the bucket.

If the backup has tokens, accounts, or teams, --claim needs --tokens to restore them, or
--tokens=false to discard them, which also removes them from later snapshots.

If the newest images had not been uploaded completely, their tags go back to the newest
complete image. Each such tag is listed, and makes the exit status 1, but the result can
be served. After an interruption, run the same command again to continue.

With bucket.local in --config, layers above 1 MiB stay in the bucket, and are not verified.

The endpoint and the credentials come from the bucket section of --config, or from the
AWS_* environment variables.` + cli.ExitHelp

// restoreFlags are the flags of "restore".
type restoreFlags struct {
	settings      local.Flags
	report        cli.ReportFlags
	rate          cli.ByteRate
	options       restore.Options
	drill, tokens bool
}

// Restore returns the command "restore".
func Restore() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore s3://BUCKET/PREFIX",
		Short: "Recover a registry from its bucket",
		Long:  restoreHelp,
		Example: `  elliptics-registry restore s3://images/production --config config.yml --claim --tokens
  elliptics-registry restore s3://images/production --data /tmp/drill --drill --at 2026-12-20T09:00`,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(f.run),
	}
	fs := cmd.Flags()
	f.settings.Add(fs)
	f.report.AddFlags(cmd, "print only what failed")
	f.rate.AddFlags(cmd, "the bucket")
	choiceVars(fs, &f.options.Choice)
	fs.BoolVar(&f.options.Claim, "claim", false, "replace the registry that wrote the backup")
	fs.BoolVar(&f.drill, "drill", false, "create a read-only copy that never writes to the bucket")
	fs.BoolVar(&f.tokens, "tokens", false, "also restore the tokens, accounts, and teams; only use this if nobody could have modified the backup")
	fs.IntVar(&f.options.Jobs, "jobs", restore.DefaultJobs, "`number` of blobs to transfer in parallel")
	return cmd
}

// choiceVars defines the flags that select the snapshot to restore, and stores their values in c.
func choiceVars(flags *pflag.FlagSet, c *restore.Choice) {
	flags.StringVar(&c.Snapshot, "snapshot", "", "`name` of the snapshot or the branch to read from a bucket (default: the newest snapshot)")
	flags.Var((*cli.LocalTime)(&c.At), "at", "read the newest snapshot of a bucket up to this `time`, as in 2026-12-20T09:00 or '2 hours ago'")
}

func (f *restoreFlags) run(cmd *cobra.Command, args []string) error {
	if !s3.IsURL(args[0]) {
		return cli.Usagef(`expected s3://BUCKET/PREFIX; to restore an export, use "import", and for a deleted image, "undelete"`)
	}
	if f.options.Claim == f.drill {
		return cli.Usagef("give either --claim, to replace the registry that wrote the backup, or --drill, for a read-only copy")
	}
	if err := errors.Join(cli.CheckJobs(f.options.Jobs), f.report.Check()); err != nil {
		return err
	}
	cli.WarnAboutFuture(cmd, f.options.At)
	f.settings.FindInstalled()
	settings, err := f.settings.Load()
	if err != nil {
		return err
	}
	if settings.Storage.Embedded == "" && settings.Config.Bucket.Local > 0 {
		return cli.Usagef("Elliptics groups cannot evict layers; remove bucket.local")
	}
	b, err := options.BucketAt(settings.Config, args[0])
	if err != nil {
		return cli.UsageError{Err: err}
	}
	if settings.Config.Bucket.Local > 0 {
		f.options.CopyUpTo = evict.MaxResident
	}
	f.options.Quotas = settings.Policy
	f.options.Admit = local.Admission(settings)
	f.options.RefuseLogins = f.options.Claim && !cmd.Flags().Changed("tokens")
	isUnprotected := isUnprotectedTeam(settings)
	// Restore into a single server even if the configuration describes a cluster. Also disable the
	// policies, because they could refuse images that the original registry had accepted.
	settings.Storage.Cluster = nil
	settings.Storage.Secret = ""
	settings.Policy = nil
	settings.Config.Bucket.URL = args[0]
	f.options.Rate, f.options.TempDir = int64(f.rate), settings.Storage.Embedded
	return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
		return f.restore(&bucketTool{cmd, settings, s, store, &f.report}, b, isUnprotected)
	})
}

func (f *restoreFlags) restore(t *bucketTool, b *layout.Bucket, isUnprotectedTeam func(stored []byte) bool) error {
	if t.settings.Storage.Embedded != "" && !t.isAlone() {
		return cli.Usagef("a registry is running on %s; restore into an empty directory that no registry uses", t.settings.Storage.Embedded)
	}
	f.options.Erase = t.storage.Erase
	f.options.InheritMarker = t.marker().Inherit
	f.options.Setup = t.settings.Config.SetupValue()
	f.options.WithoutConfig = t.settings.File == ""
	// Detach the bucket, so that the image store accepts manifests whose blobs stay in the bucket.
	// With a bucket attached, the store would first insist on verifying that the bucket has those
	// blobs. That verification cannot succeed until the registry has written its own snapshot,
	// which a new registry has not done. Skipping it is safe, because the restore lists the
	// bucket's objects itself.
	t.store.SetBucket(nil)
	if t.storage.Node != nil {
		for _, st := range t.storage.Node.Stores() {
			// The room for the restore is the free disk space plus the bytes already stored. Any
			// stored bytes come from an interrupted attempt at this restore, which need not write
			// them again.
			if st.DiskBytes > 0 {
				f.options.Room = func() int64 { return st.FreeBytes + st.Bytes }
			}
		}
	}
	tokenStore := tokens.New(t.storage.Store(), tokens.Options{})
	f.options.KeepTokens = tokenStore.KeepOnly
	var restored *tokens.Tally
	if f.tokens {
		restored = tokens.NewTally(tokenStore)
		f.options.Tokens = restored.Restore
		if f.drill { // A claim inherits the backup's marker instead.
			f.options.Tokens = requiringRules(t.settings, isUnprotectedTeam, restored.Restore)
		}
	}
	groups := t.storage.Store().Groups()
	groups.AwaitEveryGroup()
	report, err := runRestore(t, restore.New(t.store, b, f.options))
	if errors.Is(err, restore.ErrHasLogins) {
		return cli.Usagef("%v; add --tokens to restore them, or --tokens=false to discard them if the backup may have been tampered with", restore.ErrHasLogins)
	}
	if report == nil {
		return err
	}
	out := f.report.Text(t.cmd.OutOrStdout())
	fmt.Fprintf(t.text(), "snapshot %s of %s\n", report.Snapshot, report.Time.Local().Format(time.RFC3339))
	printImported(out, report.Report, f.report.Quiet)
	printTally(out, restored, f.report.Quiet || report.DryRun)
	if err == nil && f.options.Claim {
		if _, err = t.sync(defaultSyncTimeout); err != nil {
			err = fmt.Errorf("the registry is restored, and will claim the bucket once it can write to it: %w", err)
		}
	}
	if err := errors.Join(err, f.report.Write(t.cmd.OutOrStdout(), report)); err != nil {
		return err
	}
	f.printNextStep(t, b, report)
	t.remindOfLogins()
	if f.tokens && f.options.Choice != (restore.Choice{}) {
		warnOfLaterTokens(t.cmd, tokenStore, report.Time)
		warnOfLaterTeams(t.cmd, tokenStore.Teams(), report.Time)
		warnOfLaterAccounts(t.cmd, accounts.New(t.storage.Store()), report.Time)
	}
	if err := groups.CheckComplete(); err != nil {
		fmt.Fprintf(t.cmd.ErrOrStderr(), "warning: %v; run \"scrub\" once all nodes answer\n", err)
	}
	if n := report.ProblemCount; n > 0 {
		return cli.ProblemsError{Err: fmt.Errorf("the registry can be served, but %s could not be restored for the reasons above", cli.Plural(n, "item"))}
	}
	return nil
}

// warnOfLaterTokens names the tokens that are newer than the restored snapshot. They come from the
// newest snapshot, so an intruder may have created them.
func warnOfLaterTokens(cmd *cobra.Command, store *tokens.Store, taken time.Time) {
	w := cli.PrintableLines(cmd.ErrOrStderr())
	all, err := store.List(cmd.Context())
	if err != nil {
		fmt.Fprintf(w, "warning: cannot list the restored tokens: %v\n", err)
	}
	for _, t := range all {
		// A token records only the second of its creation, so that second counts as later.
		if !t.Created.Before(taken.Truncate(time.Second)) {
			fmt.Fprintf(w, "warning: the token %s of %s was created after the snapshot, and stays valid; to revoke it: %s\n",
				t.ID, t.For.Name, target.SuggestLocal(cmd, "token revoke", t.ID))
		}
	}
}

// warnOfLaterTeams is like warnOfLaterTokens, for teams.
func warnOfLaterTeams(cmd *cobra.Command, store *teams.Store, taken time.Time) {
	current, err := store.Read(cmd.Context())
	if err != nil {
		cmd.PrintErrln("warning:", err)
		return
	}
	for _, t := range current.All() {
		if t.ChangedSince(taken) {
			cmd.PrintErrf("warning: the team %q has gained members or roles after the snapshot, which stay valid; check them with \"team list\"\n", t.Name)
		}
	}
}

// warnOfLaterAccounts is like warnOfLaterTokens, for accounts.
func warnOfLaterAccounts(cmd *cobra.Command, store *accounts.Store, taken time.Time) {
	current, err := store.Read(cmd.Context())
	if err != nil {
		cmd.PrintErrln("warning: cannot list the restored accounts:", err)
		return
	}
	for _, a := range current.All() {
		if a.ChangedSince(taken) {
			cmd.PrintErrf("warning: the account %q was created or changed after the snapshot, and stays valid; \"user rm\" removes it\n", a.Name)
		}
	}
}

// runRestore runs a restore with a progress bar.
func runRestore(t *bucketTool, r *restore.Restore) (*restore.Report, error) {
	show := cli.StartProgress(t.cmd, t.report.Quiet)
	defer show.End()
	show.Follow(func() cli.Stage {
		progress, total := r.Progress()
		if progress.Repositories == 0 {
			return cli.Stage{Name: "reading the snapshot"}
		}
		stage := cli.TransferStage("restoring", progress)
		stage.Total = max(total, stage.Done)
		return stage
	})
	report, err := r.Run(t.cmd.Context())
	if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted")
	}
	if report != nil && err != nil {
		err = fmt.Errorf("%w; to continue, run the same command again", err)
	}
	return report, asChoiceError(err)
}

// asChoiceError turns a restore error into a usage error if the user can fix it by changing the
// arguments. Examples are an unknown snapshot and a destination that is not empty. It returns other
// errors unchanged.
func asChoiceError(err error) error {
	for _, mistake := range []error{restore.ErrChoice, restore.ErrNoBackup, restore.ErrNoRoom, bucket.ErrNotEmpty, bucket.ErrOtherSetup} {
		if errors.Is(err, mistake) {
			return cli.UsageError{Err: err}
		}
	}
	return err
}

func (f *restoreFlags) printNextStep(t *bucketTool, b *layout.Bucket, report *restore.Report) {
	w := t.text()
	if report.EvictedBlobs > 0 {
		fmt.Fprintf(w, "left %s, %s, only in the bucket; to verify their content: %s\n",
			cli.Plural(report.EvictedBlobs, "blob"), cli.Size(report.EvictedBytes), target.SuggestLocal(t.cmd, "fsck", "--download"))
	}
	switch {
	case f.drill:
		fmt.Fprintln(w, "the copy is read-only, and never writes to the bucket")
	case report.EvictedBlobs > 0:
		fmt.Fprintf(w, "this registry now owns %s; start it with that bucket and bucket.local, or the layers return to the disk\n", b)
	default:
		fmt.Fprintf(w, "this registry now owns %s; start it with that bucket\n", b)
	}
}
