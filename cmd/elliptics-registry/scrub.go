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
		Long: `Read every replica of all data, and restore missing, outdated, or damaged copies from an
intact one. Run it regularly, and after replacing a disk or adding a group.

Data that no group can read is reported and then treated as missing, so that the next
push repairs it. If data is lost permanently, --accept-loss discards it, so that it is
not reported again.

Registries can keep running; --rate limits the load. Every group must be reachable. In a
cluster, scrub checks the machine where it runs. Each machine also checks itself every
30 days.` + cli.ExitHelp,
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
