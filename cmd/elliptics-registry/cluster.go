package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Manage a cluster of several machines",
		Long: `Manage a cluster. Its machines run serve with the same list of names and the same secret:

  elliptics-registry cluster secret > cluster.secret      # once; copy it to the others
  elliptics-registry serve --cluster one,two,three --secret cluster.secret`,
	}
	cmd.AddCommand(clusterSecretCommand(), clusterStatusCommand(), clusterRemoveCommand(), clusterRecoverCommand())
	return cmd
}

func clusterSecretCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for a cluster",
		Long: `Print a new secret, which all machines of a cluster need in a file. To replace it while they run,
add the new one to the file as a second line on each machine and reload the registries with
SIGHUP; then remove the first line everywhere, and reload again.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f, ok := cmd.OutOrStdout().(*os.File); ok { // the shell has made it for everybody
				if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
					_ = f.Chmod(info.Mode().Perm() &^ 0o007) // serve warns if that fails
				}
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), peers.NewSecret())
			return err
		},
	}
}

func clusterStatusCommand() *cobra.Command {
	var flags settingsFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show who is in the cluster, and how many may fail",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			s, err := cluster.StatusOf(cmd.Context(), settings.Storage.Embedded)
			if err != nil {
				return err
			}
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(s)
			}
			return printCluster(cmd.OutOrStdout(), &s)
		},
	}
	flags.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func printCluster(w io.Writer, s *cluster.Status) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "MACHINE\tVOTE\tSTATE")
	for _, m := range s.Machines {
		vote := "no"
		if m.Votes {
			vote = "yes"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", cli.Printable(m.Name), vote, cli.Printable(m.String()))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, cli.Printable(s.Advice()))
	return err
}

func clusterRemoveCommand() *cobra.Command {
	var flags settingsFlags
	cmd := &cobra.Command{
		Use:   "remove MACHINE",
		Short: "Take a machine out of the cluster",
		Long: `Take a machine, even a lost one, out of the cluster. It leaves once the others have
everything: cluster status does not list it any more, and it can be switched off. If it runs,
it first serves for half a minute, while /readyz tells load balancers to avoid it. It still
knows the secret; see cluster secret.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			if err := cluster.RemoveFrom(cmd.Context(), settings.Storage.Embedded, args[0]); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s leaves once the others have everything. Switch it off when cluster status does not list it any more.\n", cli.Printable(args[0]))
			return err
		},
	}
	flags.add(cmd.Flags())
	return cmd
}
