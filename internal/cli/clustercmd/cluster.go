package clustercmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

// Cluster returns the command "cluster".
func Cluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Manage a cluster of several machines",
		Long: `Manage a cluster. Its machines run serve with the same list of names and the same secret:

  elliptics-registry cluster secret > cluster.secret      # once; copy it to all machines
  elliptics-registry serve --cluster reg1,reg2,reg3 --secret cluster.secret`,
	}
	cmd.AddCommand(clusterSecretCommand(), clusterStatusCommand(), clusterRemoveCommand(), clusterRejoinCommand(), clusterRecoverCommand())
	return cmd
}

func clusterSecretCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for a cluster",
		Long: `Print a new secret, which all machines of a cluster need in a file. To replace it while they run,
add the new one to the file as a second line on each machine and ` + problem.IfReloadable(`reload the registries with
SIGHUP; then remove the first line everywhere, and reload again.`, `restart the registries one
at a time; then remove the first line everywhere, and restart them again.`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cli.RestrictOutput(cmd.OutOrStdout(), 0o007) // The service may read it through its group.
			_, err := fmt.Fprintln(cmd.OutOrStdout(), peers.NewSecret())
			return err
		},
	}
}

// controlOf returns a client for controlling the cluster member that runs with the given settings.
func controlOf(flags *local.Flags) (cluster.Control, error) {
	settings, err := flags.LoadExisting()
	if err != nil {
		return cluster.Control{}, err
	}
	return cluster.Control{Dir: settings.Storage.Embedded, Secret: settings.Storage.Secret}, nil
}

func clusterRemoveCommand() *cobra.Command {
	var flags local.Flags
	var cancel bool
	cmd := &cobra.Command{
		Use:   "remove MACHINE",
		Short: "Remove a machine from the cluster",
		Long: `Remove a machine from the cluster, whether it is running or lost. The removal waits until the
remaining machines have proved that they hold every layer. A running machine then keeps serving
for half a minute, while /readyz tells load balancers to avoid it. Switch it off when cluster
status no longer lists it. Until then, --cancel keeps it in the cluster. To undo a finished
removal, run "cluster rejoin" on that machine.

A removed machine still knows the secret; see cluster secret for how to replace that.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			control, err := controlOf(&flags)
			if err != nil {
				return err
			}
			request, result := control.Remove, "%q will leave once the remaining machines have all data. Switch it off when cluster status no longer lists it.\n"
			if cancel {
				request, result = control.CancelRemoval, "%q stays in the cluster.\n"
			}
			if err := request(cmd.Context(), args[0]); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), result, args[0])
			return err
		},
	}
	flags.AddWithLookup(cmd)
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel a removal that has not finished")
	return cmd
}
