package imagecmd

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

// Repository returns the command "repository".
func Repository() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "repository",
		Short: "Manage whole repositories",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(repositoryRmCommand())
	return cmd
}

func repositoryRmCommand() *cobra.Command {
	var registry target.Registry
	var report cli.ReportFlags
	var opt imageadmin.RemoveOptions
	cmd := &cobra.Command{
		Use:   "rm [URL] NAME",
		Short: "Remove a repository with all of its images",
		Long: `Remove all images of a repository, including signatures and other referrers. The
repository disappears from the catalog, unless images are pushed to it meanwhile.

"undelete NAME" can restore everything until storage.elliptics.keepdeleted has passed,
which is one day by default. After that, layers that no other repository uses are
removed. If this command is interrupted, run it again.

If the repository has an immutable tag, nothing is removed. If an environment reports one
of its images as running, nothing is removed without --yes. Registries can keep running.` + target.URLHelp + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := target.CheckRepository(args[0]); err != nil {
				return err
			}
			if err := report.Check(); err != nil {
				return err
			}
			return registry.Run(cmd, func(operator target.ImageOperator) error {
				return removeRepository(cmd, &registry, operator, args[0], opt, &report)
			})
		}),
	}
	registry.Attach(cmd)
	report.AddFlags(cmd, "print nothing")
	cli.DryRunVar(cmd.Flags(), &opt.DryRun, "only list what would be removed")
	cmd.Flags().BoolVar(&opt.Yes, "yes", false, "also remove running images")
	return cmd
}

func removeRepository(
	cmd *cobra.Command, registry *target.Registry, operator target.ImageOperator, repository string, opt imageadmin.RemoveOptions, flags *cli.ReportFlags,
) error {
	name, err := operator.Resolve(cmd.Context(), repository)
	if err != nil {
		return err
	}
	show := cli.StartProgress(cmd, flags.Quiet)
	removed, err := operator.RemoveRepository(cmd.Context(), name.Repository, opt, target.ShowStage(show, "removing", "manifests"))
	show.End()
	if removed == nil {
		return err
	}
	text := unlessQuiet(cmd, flags)
	for _, item := range removed.Items {
		fmt.Fprintln(text, "would remove", describeItem(item))
	}
	if err == nil || removed.Manifests > 0 {
		verb := "removed"
		if opt.DryRun {
			verb = "would remove"
		}
		fmt.Fprintf(text, "%s %s and %s of %s\n", verb, cli.Plural(removed.Manifests, "manifest"), cli.Plural(removed.Tags, "tag"), name.Repository)
		if removed.Until != nil {
			fmt.Fprintf(text, "to restore them until %s: %s\n", removed.Until.Format(time.RFC3339), registry.Suggest("undelete", name.Repository))
		}
	}
	cli.WarnOfEnvironments(cmd, name.Repository, removed.Running, nil)
	if removed.RunningUnknown {
		cmd.PrintErrln(runningUnknownWarning)
	}
	if removed.NeedsYes {
		err = askForYes(cmd, opt.DryRun, err)
	}
	if err == nil && name.Mirrored {
		fmt.Fprintln(text, "it is mirrored, so the next pull fetches its images again; to keep them out:", registry.Suggest("mirror block", name.Repository))
	}
	return errors.Join(local.ExplainFull(err), flags.Write(cmd.OutOrStdout(), removed.RepositoryRemoval))
}

func describeItem(i imageadmin.RemovedItem) string {
	what := "manifest " + cli.ShortDigest(i.Digest)
	switch {
	case i.Tag != "":
		return "tag " + i.Tag + " of " + cli.ShortDigest(i.Digest)
	case i.Subject != "":
		what += ", which refers to " + cli.ShortDigest(i.Subject)
	}
	return fmt.Sprintf("%s (%s, %s)", what, i.MediaType, cli.Size(i.Size))
}
