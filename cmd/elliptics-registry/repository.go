package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// removalReport is what "repository rm" reports in JSON.
type removalReport struct {
	DryRun     bool       `json:"dry_run"`
	Repository string     `json:"repository"`
	Complete   bool       `json:"complete"`
	Manifests  int        `json:"manifests"`
	Tags       int        `json:"tags"`
	Until      *time.Time `json:"until,omitempty"` // the deadline for restoring the repository
}

func repositoryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "repository",
		Short: "Manage whole repositories",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(repositoryRmCommand())
	return cmd
}

func repositoryRmCommand() *cobra.Command {
	var flags settingsFlags
	var report cli.ReportFlags
	var dry bool
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a repository with all of its images",
		Long: `Remove all images of a repository, including signatures and other referrers. The
repository disappears from the catalog, unless images are pushed to it meanwhile.

"undelete NAME" can restore everything until storage.elliptics.keepdeleted has passed,
which is one day by default. After that, layers that no other repository uses are
removed. If this command is interrupted, run it again.

If the repository has an immutable tag, nothing is removed. Registries can keep running.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := checkRepository(args[0]); err != nil {
				return err
			}
			settings, err := flags.loadFor(&report)
			if err != nil {
				return err
			}
			name, mirrored := options.FullName(settings, args[0])
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				return withAudit(settings, dry, &access.Record{Action: string(policy.Delete), Repository: name}, func() error {
					err := removeRepository(cmd, store, images.RemoveRepository{Repository: name, By: "(repository rm)", DryRun: dry}, &report)
					if err == nil && mirrored && !report.Quiet {
						fmt.Fprintln(report.Text(cmd.OutOrStdout()), "it is mirrored, so the next pull fetches its images again; to keep them out: mirror block", name)
					}
					return err
				})
			})
		}),
	}
	flags.addWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().BoolVarP(&dry, "dry-run", "d", false, "only list what would be removed")
	return cmd
}

func removeRepository(cmd *cobra.Command, store *images.Store, request images.RemoveRepository, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	out := flags.Text(show.Stdout())
	seen := int64(0)
	request.Found = func(i images.RemovedItem) {
		if i.Tag == "" {
			seen++
			show.Update(cli.Stage{Name: "removing", Done: seen, Unit: "manifests"})
		}
		if request.DryRun && !flags.Quiet {
			fmt.Fprintln(out, "would remove", describeItem(i))
		}
	}
	removed, err := store.RemoveRepository(cmd.Context(), request)
	show.End()
	report := removalReport{DryRun: request.DryRun, Repository: request.Repository, Complete: err == nil, Manifests: removed.Manifests, Tags: removed.Tags}
	if !removed.Until.IsZero() {
		until := removed.Until.UTC().Truncate(time.Second)
		report.Until = &until
	}
	if !flags.Quiet && (err == nil || removed.Manifests > 0) {
		verb := "removed"
		if request.DryRun {
			verb = "would remove"
		}
		text := flags.Text(cmd.OutOrStdout())
		fmt.Fprintf(text, "%s %s and %s of %s\n", verb, cli.Plural(removed.Manifests, "manifest"), cli.Plural(removed.Tags, "tag"), request.Repository)
		if report.Until != nil {
			fmt.Fprintf(text, "to restore them until %s: undelete %s\n", report.Until.Format(time.RFC3339), request.Repository)
		}
	}
	if removed.Manifests > 0 {
		list, err := running.Read(cmd.Context(), store)
		warnOfEnvironments(cmd, request.Repository, list.WhereAny(request.Repository), err)
	}
	return errors.Join(asProblem(explainFull(err)), flags.Write(cmd.OutOrStdout(), report))
}

func describeItem(i images.RemovedItem) string {
	what := "manifest " + cli.ShortDigest(i.Digest)
	switch {
	case i.Tag != "":
		return "tag " + i.Tag + " of " + cli.ShortDigest(i.Digest)
	case i.Subject != "":
		what += ", which refers to " + cli.ShortDigest(i.Subject)
	}
	return fmt.Sprintf("%s (%s, %s)", what, i.MediaType, cli.Size(i.Size))
}
