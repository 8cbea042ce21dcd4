package backupcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// checkLoginsUsage rejects the arguments and flags that have no effect with --logins-only.
func (f *importFlags) checkLoginsUsage(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cli.Usagef("--logins-only needs a bucket or an export as the SOURCE, and takes no REPOSITORY")
	}
	isBucket := s3.IsURL(args[0])
	if !isBucket && cli.HasScheme(args[0]) {
		return cli.Usagef("a running registry does not reveal its logins; give its bucket, as in s3://images/production, or an export")
	}
	if !isBucket && f.choice.Snapshot != "" {
		return cli.Usagef("--snapshot needs a bucket as the SOURCE")
	}
	for _, name := range []string{"at", "include-purged", "jobs", "no-tags", "overwrite", "rate", "tokens", "verify"} {
		if cli.IsGiven(cmd.Flags(), name) {
			return cli.Usagef("--%s cannot be combined with --logins-only", name)
		}
	}
	return f.registry.checkUnused()
}

// importLogins runs "import --logins-only".
func (f *importFlags) importLogins(cmd *cobra.Command, args []string) error {
	if err := f.checkLoginsUsage(cmd, args); err != nil {
		return err
	}
	settings, err := f.settings.LoadFor(&f.report)
	if err != nil {
		return err
	}
	ctx, source := cmd.Context(), args[0]
	var backup *kinds.Logins
	if s3.IsURL(source) {
		backup, err = readLoginsOfBucket(ctx, settings.Config, source, f.choice.Snapshot)
	} else {
		backup, err = readLoginsOfExport(ctx, source)
	}
	if err != nil {
		return err
	}
	for _, stored := range backup.Tokens {
		if err := checkTeamIsClosed(settings.Policy.Access, stored); err != nil {
			return err
		}
	}
	run := logins.Import
	if f.options.DryRun {
		run = logins.Preview
	}
	var report *logins.Report
	var copied int
	var trailErr error
	err = local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
		if !f.options.DryRun && slices.ContainsFunc(backup.Tokens, isUnprotectedTeam(settings)) {
			if err := requireRules(settings); err != nil {
				return err
			}
		}
		err := local.WithAudit(settings, f.options.DryRun, &access.Record{Action: "import --logins-only", Source: source}, func() (err error) {
			report, err = run(ctx, store, backup)
			return err
		})
		if err != nil {
			return err
		}
		if s3.IsURL(source) && !f.options.DryRun && trail.IsKept(settings) {
			copied, trailErr = importTrail(ctx, settings, store, source)
		}
		return nil
	})
	if err != nil {
		return err
	}
	printLogins(f.report.Text(cmd.OutOrStdout()), report, f.report.Quiet)
	if copied > 0 && !f.report.Quiet {
		fmt.Fprintf(f.report.Text(cmd.OutOrStdout()), "copied %s of the audit trail\n", cli.Plural(copied, "file"))
	}
	if trailErr != nil {
		cmd.PrintErrln("warning: the other site's audit trail is incomplete here; repeat this command later:", cli.Printable(trailErr.Error()))
	}
	if err := f.report.Write(cmd.OutOrStdout(), report); err != nil {
		return err
	}
	if n := len(report.Skipped); n > 0 {
		return cli.ProblemsError{Err: fmt.Errorf("cannot import %s for the reasons above; create those again that you need here", cli.Plural(n, "login"))}
	}
	return nil
}

// importTrail copies the audit trail in a bucket to the registry's own bucket, or to its directory
// if it has no bucket.
func importTrail(ctx context.Context, settings *config.Settings, store *images.Store, url string) (files int, _ error) {
	source, err := options.BucketAt(settings.Config, url)
	if err != nil {
		return 0, err
	}
	own, err := options.Bucket(settings)
	if err != nil {
		return 0, err
	}
	if own == nil {
		return trail.Import(ctx, trail.Bucket{Client: source}, trail.DirOf(settings))
	}
	backup := bucket.New(store, own, bucket.Options{})
	if err := backup.Refresh(ctx); err != nil {
		return 0, err
	}
	owns, err := backup.OwnsBucket(ctx)
	if err != nil {
		return 0, err
	}
	if !owns {
		return 0, fmt.Errorf(`this registry does not back up to %s; see "bucket status"`, own)
	}
	return trail.Import(ctx, trail.Bucket{Client: source}, trail.Bucket{Client: own})
}

func readLoginsOfBucket(ctx context.Context, c *config.Config, url, branch string) (*kinds.Logins, error) {
	b, err := options.BucketAt(c, url)
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	backup, err := restore.ReadLogins(ctx, b, branch)
	if errors.Is(err, layout.ErrDamaged) {
		return nil, fmt.Errorf("%w; nothing was imported, because an older snapshot could revive removed logins; import an export instead, if you have one", err)
	}
	return backup, asChoiceError(err)
}

func readLoginsOfExport(ctx context.Context, name string) (_ *kinds.Logins, err error) {
	if name, err = export.ToRestore(ctx, name); err != nil {
		return nil, cli.UsageError{Err: err}
	}
	source, err := export.Open(ctx, name)
	if err != nil {
		return nil, cli.UsageError{Err: local.ExplainPermission(err)}
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	backup := new(kinds.Logins)
	err = statefile.Read(ctx, source, func(l statefile.Line) error {
		if l.Moment != nil {
			backup.Time = *l.Moment
		}
		backup.Add(&l)
		return nil
	})
	if errors.Is(err, statefile.ErrMissing) {
		return nil, cli.Usagef(`%s has no logins, because the command "export" has not written it`, name)
	}
	if _, isDamaged := errors.AsType[*json.SyntaxError](err); isDamaged {
		return nil, fmt.Errorf("%s is damaged: %w; import the logins of another export or of the bucket", name, err)
	}
	if err != nil {
		return nil, local.ExplainPermission(err)
	}
	if len(backup.Tokens)+len(backup.Blocks) == 0 {
		return nil, cli.Usagef("%s has no logins; only an export of the whole registry includes them", name)
	}
	return backup, nil
}

// printLogins prints the result of an import of logins. If quiet is set, it prints only the skips.
func printLogins(w io.Writer, r *logins.Report, quiet bool) {
	if !quiet {
		printLoginsSummary(w, r)
		for _, d := range r.Differences {
			label := "differs from the source"
			if d.OnlyHere {
				label = "only here"
			}
			fmt.Fprintf(w, "%s: %s; to remove it: %s\n", label, d.Login, d.Command)
		}
	}
	for _, s := range r.Skipped {
		fmt.Fprintf(w, "skipped: %s, because %s\n", s.Login, s.Reason)
	}
}

func printLoginsSummary(w io.Writer, r *logins.Report) {
	backup := "export"
	if r.Snapshot != "" {
		backup = "snapshot " + r.Snapshot
	}
	fmt.Fprintf(w, "%s of %s\n", backup, r.Time.Local().Format(time.RFC3339))
	for _, note := range r.Notes {
		fmt.Fprintln(w, "note:", note)
	}
	applied, restored := "applied", "restored"
	if r.DryRun {
		applied, restored = "would apply", "would restore"
	}
	fmt.Fprintf(w, "%s %s (removals, demotions, and ended passwords, invitations, and tokens) and %s\n", applied, cli.Plural(r.Revocations, "revocation"), cli.Plural(r.Withdrawals, "withdrawal"))
	fmt.Fprintf(w, "%s %s, %s, %s, and %s\n", restored,
		cli.Plural(r.Accounts, "account"), cli.Plural(r.Teams, "team"), cli.Plural(r.Tokens, "token"), cli.Plural(r.Exceptions, "exception"))
	for _, name := range r.Blocks {
		fmt.Fprintf(w, "%s the block of %s\n", applied, cli.Printable(name))
	}
	if r.TeamSettings > 0 {
		fmt.Fprintf(w, "%s immutability rules and webhooks of teams: %d\n", restored, r.TeamSettings)
	}
}
