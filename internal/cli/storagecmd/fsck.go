package storagecmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Fsck returns the command "fsck".
func Fsck() *cobra.Command {
	var flags local.Flags
	var tool repairFlags
	var repair, dryRun, future bool
	cmd := &cobra.Command{
		Use:   "fsck",
		Short: "Check images for inconsistencies, and repair them",
		Long: `Check that the registry's data is consistent: images have all of their parts, tags point
to manifests, lists match records, and unreferenced data is scheduled for removal. fsck
also finds the leftovers of crashes, such as orphaned chunks and damaged journals.
--repair fixes the problems that can be fixed without data loss, and prints advice for
the rest. It discards no unreadable data; only "repair --accept-loss" and
"scrub --accept-loss" do. In the storage driver's layout, --repair also restores damaged
listings and links, which keep Distribution from collecting garbage.

Registries can keep running, because data younger than --grace is not touched. If a
group is unreachable, fsck checks the other groups, repairs nothing, and exits with
status 3.

After a loss of records, fsck repairs nothing until "repair" has named the lost images.

Blobs that are only in the bucket are compared with a listing, which finds missing and
truncated objects. Only --download verifies their content.

--rewrite-future repairs data that a registry wrote while its clock was ahead. Such data
otherwise cannot be changed until the time in its timestamp. Correct all clocks first.
A cluster must be running, and refuses changes during the repair. In other setups, stop
all registries.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly("repair", "rewrite-future"),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			if tool.options.Grace < store.MinContentGrace && !tool.options.Offline {
				return cli.Usagef("--grace: %s is too short while a registry runs, at least %s is needed; if no registry is running, add --offline",
					cli.ShortDuration(tool.options.Grace), cli.ShortDuration(store.MinContentGrace))
			}
			if future {
				if repair || dryRun || tool.options.Digests || tool.options.Download || tool.options.State != "" {
					return cli.Usagef("--rewrite-future cannot be combined with --repair, --dry-run, --digests, --download, or --state; fsck without flags lists the data with future timestamps")
				}
				return tool.rewriteFuture(cmd, &flags)
			}
			tool.options.DryRun = dryRun || !repair
			return tool.run(cmd, &flags, standalone(fsck.Fsck))
		}),
	}
	flags.AddWithLookup(cmd)
	tool.add(cmd)
	cmd.Flags().BoolVar(&repair, "repair", false, "repair what is found (default: only report it)")
	cli.DryRunVar(cmd.Flags(), &dryRun, "only report, even with --repair")
	cmd.Flags().BoolVar(&future, "rewrite-future", false, "repair data that was written while a clock was ahead; outside a cluster, all registries must be stopped")
	cmd.Flags().BoolVar(&tool.options.Digests, "digests", false, "also read every blob and manifest on the disk, and verify its digest")
	cmd.Flags().BoolVar(&tool.options.Download, "download", false, "also download every blob that is only in the bucket, and verify its digest")
	cmd.Flags().DurationVar(&tool.options.Grace, "grace", store.MinContentGrace, "skip data that is younger than this; the default is also the minimum")
	cmd.Flags().BoolVar(&tool.options.Offline, "offline", false, "no registry is running: check data of any age")
	return cmd
}
