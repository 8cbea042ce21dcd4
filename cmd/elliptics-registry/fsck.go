package main

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

func fsckCommand() *cobra.Command {
	var flags settingsFlags
	var tool repairFlags
	var repairs, dryRun, future bool
	cmd := &cobra.Command{
		Use:   "fsck",
		Short: "Check images for inconsistencies, and repair them",
		Long: `Check that everything a registry stores is consistent: images have all of their parts, tags
point to manifests, lists match records, and unreferenced data is scheduled for removal. It
also finds what crashes leave behind, such as content without an owner and damaged journals.

--repair fixes everything that can be fixed without data loss, and says what to do about
the rest.

Registries can run meanwhile: data younger than --grace is not touched. Every group must
answer.

--rewrite-future repairs data that a registry wrote while its clock was ahead. Without it,
such data cannot be changed until that time. Correct all clocks and stop all registries first.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			switch {
			case repairs && dryRun:
				return cli.Usagef("--repair and --dry-run exclude each other")
			case tool.options.Grace < store.MinContentGrace && !tool.options.Offline:
				return cli.Usagef("--grace: %s is too short while a registry runs, at least %s is needed; if no registry is running, add --offline", tool.options.Grace, store.MinContentGrace)
			}
			if future {
				if repairs || dryRun || tool.options.Digests || tool.options.State != "" {
					return cli.Usagef("--rewrite-future cannot be combined with --repair, --dry-run, --digests, or --state; fsck without flags lists what is from the future")
				}
				return tool.rewriteFuture(cmd, &flags)
			}
			tool.options.DryRun = !repairs
			return tool.run(cmd, &flags, fsck.Fsck)
		}),
	}
	flags.add(cmd.Flags())
	tool.add(cmd)
	cmd.Flags().BoolVar(&repairs, "repair", false, "repair what is found (default: only report it)")
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "d", false, "only report, as without --repair")
	cmd.Flags().BoolVar(&future, "rewrite-future", false, "repair what was written while a clock was ahead; all registries must be stopped")
	cmd.Flags().BoolVar(&tool.options.Digests, "digests", false, "also read every blob and manifest, and verify its digest")
	cmd.Flags().DurationVar(&tool.options.Grace, "grace", store.MinContentGrace, "leave younger data alone; at least "+store.MinContentGrace.String())
	cmd.Flags().BoolVar(&tool.options.Offline, "offline", false, "no registry is running: check data of any age")
	return cmd
}
