package mirrorcmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

func followCompareCommand() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	cmd := &cobra.Command{
		Use:   "compare SOURCE [REPOSITORY ...]",
		Short: "Compare every selected tag with the source now",
		Long: `Read the digest of every selected tag from both registries, and list the tags that differ.
The command copies nothing, ignores acknowledgments, and also works after "follow promote".
A tag counts as a problem if it is missing here, has another digest, lacks a referrer or
platform that the source serves, or has a signature that the source lacks. A tag or another
referrer that exists only here is listed, but is not a problem.` + followRepositoryHelp + cli.ExitHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := checkPatterns(args[1:]); err != nil {
				return err
			}
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				f, err := newFollower(settings.Config, store, args[0])
				if err != nil {
					return err
				}
				defer f.Close()
				diff, err := f.Diff(cmd.Context(), follow.Selection{Repositories: args[1:]})
				if err != nil {
					return err
				}
				if !report.Quiet {
					printDiff(cli.PrintableLines(report.Text(cmd.OutOrStdout())), args[0], diff)
				}
				if err := report.Write(cmd.OutOrStdout(), diff); err != nil {
					return err
				}
				if diff.IsComplete() {
					return nil
				}
				return cli.ProblemsError{Err: fmt.Errorf("this registry differs from the source %q", args[0])}
			})
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	return cmd
}

func printDiff(w io.Writer, source string, diff *follow.Diff) {
	for _, t := range diff.Tags {
		switch {
		case t.Local == "":
			fmt.Fprintln(w, "missing:", t.Name)
		case t.Source == "":
			fmt.Fprintln(w, "only here:", t.Name)
		case t.Lacks != "":
			fmt.Fprintf(w, "different: %s lacks the referrer or platform %s; \"follow resume %s\" fetches it\n", t.Name, t.Lacks, source)
		case t.Revoked != "":
			fmt.Fprintf(w, "different: %s has the signature %s only here; if the source has just revoked it, run \"follow resume %s\"\n", t.Name, t.Revoked, source)
		default:
			fmt.Fprintf(w, "different: %s is %s here, and %s at the source\n", t.Name, t.Local, t.Source)
		}
	}
	for _, r := range diff.LocalReferrers {
		fmt.Fprintf(w, "only here: %s has the referrer %s\n", r.Name, r.Digest)
	}
	for _, p := range diff.Problems {
		fmt.Fprintf(w, "not compared: %s: %s\n", p.Name, p.Message)
	}
	fmt.Fprintf(w, "tags: %d equal, %d missing, %d different, %d only here\n", diff.Equal, diff.Missing, diff.Different, diff.LocalOnly)
}
