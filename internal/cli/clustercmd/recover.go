package clustercmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

func clusterRecoverCommand() *cobra.Command {
	var flags local.Flags
	var dryRun, acceptLoss bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Make a new cluster of one machine after most others were lost",
		Long: `Turn this machine into a new cluster of one, after its cluster has permanently lost the
quorum. Stop the registry on all surviving machines first. This cannot be undone, and
changes that only the lost machines had are missing afterwards.

Export each survivor first, because it may have pushes that no other copy has. If the
cluster has a bucket, recover from the bucket instead: move all data directories aside, and
start all machines with --restore. Then import any missing pushes from the exports.

Run it with --dry-run on each survivor, and recover the one with the newest change. Then
start its registry as before, and run repair. Keep the data of the other survivors
until that check finds nothing.

While the cluster has a quorum, use cluster remove instead.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.LoadExisting()
			if err != nil {
				return err
			}
			log, err := local.StartToolLog(cmd, settings.Config.Log)
			if err != nil {
				return err
			}
			settings.Storage.AcceptLoss = acceptLoss
			r, err := backend.Recover(cmd.Context(), settings.Storage, dryRun, log)
			if err != nil {
				return err
			}
			_, err = io.WriteString(cmd.OutOrStdout(), describeRecovery(settings.Storage.Embedded, r, dryRun))
			return err
		},
	}
	flags.AddWithLookup(cmd)
	cli.DryRunVar(cmd.Flags(), &dryRun, "only check the data directory, and report what it has")
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false, "recover a data directory with missing files, whose records then count as lost")
	return cmd
}

// describeRecovery returns the report that "cluster recover" prints.
func describeRecovery(dir string, r cluster.Recovery, dryRun bool) string {
	var b strings.Builder
	if dryRun {
		fmt.Fprintf(&b, "%s can be recovered. Nothing was changed.\n", dir)
	} else {
		fmt.Fprintf(&b, "%s is now a new cluster of one machine.\n", dir)
	}
	if r.Newest.IsZero() {
		b.WriteString("It contains no changes.\n")
	} else {
		fmt.Fprintf(&b, "Its newest change was made at %s. Later changes are missing.\n", r.Newest.UTC().Format("2006-01-02T15:04:05.000Z07:00"))
	}
	if r.Incomplete {
		b.WriteString("Warning: it was still catching up or has lost the end of its log, so earlier changes may be missing as well.\n")
	}
	if r.LostChanges > 0 {
		fmt.Fprintf(&b, "Warning: damage affects %s in its log, which may be missing.\n", cli.Plural(r.LostChanges, "change"))
	}
	if r.DamagedRecords > 0 {
		fmt.Fprintf(&b, "Warning: %s cannot be read.\n", cli.Plural(r.DamagedRecords, "record"))
	}
	if dryRun {
		b.WriteString("Layers were not checked. Run fsck to find incomplete images.\n")
		return b.String()
	}
	b.WriteString(`Layers were not checked. Start the registry, and run repair to find incomplete images.
Keep the data directories of the other survivors until it finds nothing: export can read images from them.
Run cluster rejoin --export DIRECTORY on each other machine before you start it, or it could resume the old cluster.
`)
	return b.String()
}
