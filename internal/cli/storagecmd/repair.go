package storagecmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

// Repair returns the command "repair".
func Repair() *cobra.Command {
	var flags local.Flags
	tool := repairFlags{options: fsck.Options{Parallel: defaultParallelChecks}, isBrief: true}
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Repair damaged data, and name the images that are lost",
		Long: `Read all data, and repair what is damaged from other replicas, from the bucket, or from
the intact records. Registries can keep running. With a bucket, give the command the
registry's configuration and S3 key. In a cluster, it checks the machine where it runs.

The report ends with the images that cannot be pulled. Push them again, import them
with the printed command, or delete them. Then run "repair --accept-loss", which
discards the data that is still unreadable, and cannot be undone. Without that flag, such
data is kept, in case the disk recovers.

The command performs the steps of "scrub" and "fsck --digests --repair".` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnlyWith("dry-run"),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return tool.run(cmd, &flags, withComparison(fsck.Repair))
		}),
	}
	flags.AddWithLookup(cmd)
	tool.rate.AddFlags(cmd, "the storage")
	tool.report.AddFlags(cmd, "print findings only")
	cli.DryRunVar(cmd.Flags(), &tool.options.DryRun, "only report")
	cmd.Flags().BoolVar(&tool.acceptLoss, "accept-loss", false, "discard the data that is still unreadable after all repairs")
	return cmd
}
