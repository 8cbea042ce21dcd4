package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// FollowStatusReport is the JSON output of follow status.
type FollowStatusReport struct {
	Sources []follow.Status `json:"sources"`
	// Notes says what no source provides.
	Notes []string `json:"notes,omitempty"`
}

// FollowChangeReport is the JSON output of the "follow" subcommands that make changes, such as
// "follow confirm" and "follow promote".
type FollowChangeReport struct {
	DryRun bool   `json:"dry_run"`
	Source string `json:"source"`
	// Names lists the items that the command has changed. For most commands, these are
	// repositories. For "follow confirm", they are tags. For "follow acknowledge" and "follow
	// unacknowledge", they are differences between this registry and the source.
	Names []string `json:"names"`
	// LocalOnly is set only by "follow failback", which makes local repositories follow the source
	// again. It lists the repositories that were skipped because the source does not offer them.
	LocalOnly []string `json:"local_only,omitempty"`
	// Warnings is set only by "follow promote". It names the teams with retention rules, counts the
	// images that need a scan, and says how to import the logins.
	Warnings []string `json:"warnings,omitempty"`
}

// print writes the report as text, with one line for each entry of Names and of LocalOnly. Except
// in a dry run, each entry of Names is preceded by prefix, a verb such as "promoted".
func (r *FollowChangeReport) print(w io.Writer, prefix string) {
	for _, name := range r.Names {
		if r.DryRun {
			fmt.Fprintln(w, name)
		} else {
			fmt.Fprintln(w, prefix, name)
		}
	}
	for _, name := range r.LocalOnly {
		fmt.Fprintf(w, "not following: %s, because the source does not offer it; if it was deleted there, delete it here too\n", name)
	}
}

// followRequest holds the arguments of a follow command that changes something.
type followRequest struct {
	follow.Selection
	source   string
	settings *config.Settings
	store    *images.Store
	report   *FollowChangeReport
}

// Follow returns the command "follow".
func Follow() *cobra.Command {
	const noneFollows = `no selected repository follows the source %q; "follow status" lists the sources`
	cmd := &cobra.Command{
		Use:   "follow",
		Short: "Show and control the following of other registries",
		Args:  cobra.NoArgs,
	}
	confirm := followChangeCommand(&cobra.Command{
		Use:   "confirm SOURCE",
		Short: "Apply the moves and deletions that wait for confirmation",
		Long: `Let the next pass apply the moves and deletions that "follow status" shows as held. They
are held if the source has changed an unusual share of the tags within a day, or has gone
back to an older state. "undelete" can revert each of them for a day.`,
		Args: cobra.ExactArgs(1),
	}, "confirmed", "the source %q holds no changes", func(ctx context.Context, r followRequest) ([]string, error) {
		return follow.Confirm(ctx, r.store, r.source, r.DryRun)
	})
	resume := followChangeCommand(&cobra.Command{
		Use:   "resume SOURCE [REPOSITORY ...]",
		Short: "Resume paused tags, and restore lost layers from the source",
		Long: `Let the next pass overwrite the tags that were changed here, as by "undelete". That pass
also restores the layers and manifests that "fsck" reports as missing, and copies new
referrers of all images.`,
	}, "resumed", noneFollows, func(ctx context.Context, r followRequest) ([]string, error) {
		return follow.Resume(ctx, r.store, r.source, r.Selection)
	})
	promote := followChangeCommand(&cobra.Command{
		Use:   "promote SOURCE [REPOSITORY ...]",
		Short: "Fail over: stop following, and accept pushes",
		Long: `Turn followed repositories into ordinary ones, which accept pushes and deletions at once.
The source need not be reachable, or still be in the configuration.`,
	}, "promoted", noneFollows, promoteAndWarn)
	failback := followChangeCommand(&cobra.Command{
		Use:   "failback SOURCE [REPOSITORY ...]",
		Short: "Make repositories with local images follow a source",
		Long: `Make the repositories that the source offers follow it, although they have local images
or were promoted. They refuse pushes from then on, and the source's tags replace theirs.
If the source is also an elliptics-registry, tags that are newer here are held for
confirmation. Selected repositories that exist only here are listed, and stay unchanged.`,
	}, "now following:", `the source %q offers no such repository that is not followed yet; run "follow promote" there first`, followBack)
	acknowledge := followChangeCommand(&cobra.Command{
		Use:   "acknowledge SOURCE [REPOSITORY ...]",
		Short: "Accept known differences from the source",
		Long: `Accept the differences that the last poll has found, such as a repository that the source has
deleted. From the next poll on, they do not keep the state from being "in sync". An
acknowledgment ends with its difference, and does not cover new ones. The exception is
retention: acknowledging it covers all tags that it deletes in that repository.`,
	}, "acknowledged", "the source %q has no such differences to acknowledge", func(ctx context.Context, r followRequest) ([]string, error) {
		return follow.Acknowledge(ctx, r.store, r.source, r.Selection, false)
	})
	unacknowledge := followChangeCommand(&cobra.Command{
		Use:   "unacknowledge SOURCE [REPOSITORY ...]",
		Short: "Report acknowledged differences again",
		Long:  `Withdraw the acknowledgments that "follow acknowledge" has made.`,
	}, "withdrawn:", "the source %q has no such acknowledged differences", func(ctx context.Context, r followRequest) ([]string, error) {
		return follow.Acknowledge(ctx, r.store, r.source, r.Selection, true)
	})
	cmd.AddCommand(followStatusCommand(), followCompareCommand(), acknowledge, unacknowledge, confirm, resume, promote, failback)
	return cmd
}

// newFollower returns a follower for a source in the configuration. The caller must close it.
func newFollower(c *config.Config, store *images.Store, source string) (*follow.Follower, error) {
	sources, err := options.Follow(c, slog.Default())
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	i := slices.IndexFunc(sources, func(opt follow.Options) bool { return opt.Name == source })
	if i < 0 {
		return nil, cli.Usagef("there is no source %q; give a --config whose follow section has it", source)
	}
	return follow.New(store, sources[i])
}

// loginNotes says that logins are not copied, if this registry has accounts or teams turned on.
func loginNotes(settings *config.Settings) []string {
	if rules := settings.Policy.Access; !rules.HasAccounts() && !rules.HasTeams() {
		return nil
	}
	return []string{`accounts, teams, and their tokens are not copied; if the source is an elliptics-registry, ` +
		`import them from its bucket at a promotion, with "import s3://BUCKET/PREFIX --logins-only"`}
}

// promoteAndWarn also gives the loginNotes, counts the images that need a scan, and names the teams
// whose retention rules have skipped the repositories so far.
func promoteAndWarn(ctx context.Context, r followRequest) ([]string, error) {
	promoted, err := follow.Promote(ctx, r.store, r.source, r.Selection)
	if len(promoted) == 0 {
		return nil, err
	}
	r.report.Warnings = append(loginNotes(r.settings), pullrules.ScanWarnings(ctx, r.store, promoted)...)
	stored, readErr := teamretention.Stored(ctx, r.store.Records())
	if readErr != nil { // A failover must not fail for this reason.
		r.report.Warnings = append(r.report.Warnings, fmt.Sprintf("cannot check which teams have retention rules: %v", readErr))
	}
	for _, rules := range stored {
		if slices.ContainsFunc(promoted, rules.Team.Has) {
			r.report.Warnings = append(r.report.Warnings, fmt.Sprintf(
				`the team %s has retention rules, which can delete tags from a day after the promotion; check them with "team retention list URL %[1]s"`, rules.Team.Name))
		}
	}
	return promoted, err
}

func followBack(ctx context.Context, r followRequest) (changed []string, err error) {
	f, err := newFollower(r.settings.Config, r.store, r.source)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	changed, r.report.LocalOnly, err = f.Failback(ctx, r.Selection)
	return changed, err
}

const followRepositoryHelp = "\n\nREPOSITORY is a local name or a pattern, such as 'shop/**'. The default is all."

func checkPatterns(patterns []string) error {
	for _, pattern := range patterns {
		if err := policy.CheckRepositories(pattern); err != nil {
			return cli.Usagef("%q: %w", pattern, err)
		}
	}
	return nil
}

// followChangeCommand adds flags and a RunE to a "follow" subcommand. The function change does the
// work, and returns the names of the changed items.
//
// done is the verb that is printed before each name, such as "promoted". nothing is the format
// string of the error that the command returns if no item has changed. Its only argument is the
// name of the source registry.
func followChangeCommand(cmd *cobra.Command, done, nothing string, change func(context.Context, followRequest) ([]string, error)) *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	var dry bool
	if cmd.Args == nil {
		cmd.Args = cobra.MinimumNArgs(1)
		cmd.Long += followRepositoryHelp
	}
	cmd.Long += cli.ExitHelp
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		if err := checkPatterns(args[1:]); err != nil {
			return err
		}
		cli.WarnOfPatterns(cmd, args[1:])
		settings, err := flags.LoadFor(&report)
		if err != nil {
			return err
		}
		return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
			result := FollowChangeReport{DryRun: dry, Source: args[0], Names: []string{}}
			err := local.WithAudit(settings, dry, &access.Record{Action: "follow " + cmd.Name(), Source: args[0]}, func() error {
				names, err := change(cmd.Context(), followRequest{follow.Selection{Repositories: args[1:], DryRun: dry}, args[0], settings, store, &result})
				result.Names = append(result.Names, names...)
				if err == nil && len(names) == 0 {
					return cli.ProblemsError{Err: fmt.Errorf(nothing, args[0])}
				}
				return err
			})
			if !report.Quiet {
				result.print(cli.PrintableLines(report.Text(cmd.OutOrStdout())), done)
				for _, warning := range result.Warnings {
					cli.PrintWarning(cmd, warning)
				}
			}
			return errors.Join(err, report.Write(cmd.OutOrStdout(), result))
		})
	})
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cli.DryRunVar(cmd.Flags(), &dry, "only list what would be changed")
	return cmd
}

func followStatusCommand() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the lag and the problems of each source",
		Long: `Show each source in the follow section. LAG is the time since the start of the last pass
that copied everything. A source that is not in sync counts as a problem.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			if len(settings.Config.Follow) == 0 {
				return cli.Usagef("this registry follows no other: give a --config with a follow section")
			}
			return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) (problem error) {
				result := FollowStatusReport{Notes: loginNotes(settings)}
				for _, source := range settings.Config.Follow {
					s, err := follow.ReadStatus(cmd.Context(), store, source.Name, follow.Settings{
						URL: source.URL, Repositories: source.Repositories, Tags: source.Tags, Into: source.Into,
						Deletions: source.FollowDeletions, Tokens: source.Tokens,
					})
					if err != nil {
						return err
					}
					s.URL = cmp.Or(s.URL, source.URL)
					if s.State != follow.StateInSync {
						problem = cli.ProblemsError{Err: fmt.Errorf("the source %q is not in sync", s.Name)}
					}
					result.Sources = append(result.Sources, s)
				}
				if !report.Quiet {
					printFollowStatus(cli.PrintableLines(report.Text(cmd.OutOrStdout())), result)
				}
				return errors.Join(problem, report.Write(cmd.OutOrStdout(), result))
			})
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	return cmd
}

func printFollowStatus(w io.Writer, r FollowStatusReport) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "SOURCE\tURL\tREPOSITORIES\tTAGS\tRECEIVED\tLAG\tSTATE")
	for _, s := range r.Sources {
		fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%s\t%s\t%s\n", s.Name, s.URL, s.Repositories, s.Tags, cli.Size(s.Bytes), s.LagText(), s.State)
	}
	_ = t.Flush()
	for _, s := range r.Sources {
		for _, d := range s.Details {
			fmt.Fprintf(w, "%s: %s: %s\n", s.Name, d.Name, d.Message)
		}
		for _, advice := range s.Advice() {
			fmt.Fprintf(w, "%s: %s\n", s.Name, advice)
		}
		if text := s.DeltaText(); text != "" {
			fmt.Fprintf(w, "%s: %s\n", s.Name, text)
		}
	}
	for _, note := range r.Notes {
		fmt.Fprintln(w, "note:", note)
	}
}
