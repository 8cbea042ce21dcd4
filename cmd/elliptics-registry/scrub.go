package main

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func scrubCommand() *cobra.Command {
	var flags settingsFlags
	var tool repairFlags
	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Compare replicas, and restore missing or damaged data",
		Long: `Read every replica of all data, and restore what is missing, outdated, or damaged from a good
one. Run it after a disk was replaced or a group was added, and regularly. What no group can
read is reported, and counts as missing from then on, so that the next push repairs it.

--accept-loss continues after data was lost for good: what no group can read is discarded,
and not reported again.

Registries can run meanwhile; --rate limits the load. Every group must answer. In a cluster,
it checks the machine where it runs; each machine also checks itself once in 30 days.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return tool.run(cmd, &flags, fsck.Scrub)
		}),
	}
	flags.add(cmd.Flags())
	tool.add(cmd)
	cmd.Flags().BoolVarP(&tool.options.DryRun, "dry-run", "d", false, "only report")
	cmd.Flags().BoolVar(&tool.options.AcceptLoss, "accept-loss", false, "discard what no group can read")
	return cmd
}
