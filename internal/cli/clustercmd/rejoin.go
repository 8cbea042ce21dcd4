package clustercmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/exporter"
)

const clusterRejoinHelp = `Make this machine join its cluster again as a new member at the next start of its registry. It
replaces its tags and manifests with the cluster's, and keeps its layers, so little is transferred.

Use this for a machine that has diverged, for one that was removed, and for the old machines after
cluster recover. Such a machine can hold pushes that the cluster does not have. So either save its
images with --export, and bring back the ones that you need with "import", or give them up with
--accept-loss, which cannot be undone. Nothing is discarded before a cluster with a quorum has
accepted the machine.`

func clusterRejoinCommand() *cobra.Command {
	export := exporter.Flags{}
	var destination string
	var acceptLoss bool
	cmd := &cobra.Command{
		Use:         "rejoin",
		Short:       "Make a diverged or removed machine join its cluster again",
		Long:        clusterRejoinHelp,
		Example:     "  elliptics-registry cluster rejoin --export /backup/reg2 && systemctl restart elliptics-registry",
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if (destination != "") == acceptLoss {
				return cli.Usagef("give either --export DIRECTORY to save this machine's images first, or --accept-loss to discard the images that the cluster lacks")
			}
			control, err := controlOf(&export.Settings)
			if err != nil {
				return err
			}
			if err := control.CheckRejoin(cmd.Context()); err != nil {
				return err
			}
			if destination != "" {
				export.Options.Verify, export.Options.Jobs = true, cli.DefaultJobs
				err := export.Run(cmd, destination, nil)
				if errors.Is(err, exporter.ErrIncomplete) {
					return fmt.Errorf("%w, so this machine will not rejoin; all other images are in %s; to rejoin without the listed items, run \"cluster rejoin --accept-loss\"",
						err, destination)
				}
				if err != nil {
					return fmt.Errorf("the export failed, so this machine will not rejoin: %w", err)
				}
			}
			if err := control.RequestRejoin(); err != nil {
				return err
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "This machine will rejoin its cluster when its registry starts. Start or restart the registry now.")
			return err
		},
	}
	export.Settings.Add(cmd.Flags())
	cmd.Flags().StringVar(&destination, "export", "", "first export all images of this machine to a new `directory`")
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false, "discard the pushes that only this machine has")
	return cmd
}
