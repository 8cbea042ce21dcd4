package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

const clusterStatusHelp = `Show each machine of the cluster, how many failures the cluster tolerates, and what to do next.
A machine counts only if it has just completed a read through the leader, reaches all other
voters, and is in sync. LAG is the number of log entries by which it is behind. COMPARED is when it
last compared its data with the other machines.

The exit status is 0 whenever a status was printed. With --wait-to-stop, it is 0 only if the named
machine can be stopped without an outage, and 1 if that is not the case within the timeout.`

// statusPollInterval is how often --wait-to-stop asks for the status.
const statusPollInterval = 500 * time.Millisecond

func clusterStatusCommand() *cobra.Command {
	var flags local.Flags
	var asJSON bool
	var machine string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show the machines of the cluster, and what to do next",
		Long:    clusterStatusHelp,
		Example: "  elliptics-registry cluster status --wait-to-stop reg2 && systemctl restart elliptics-registry",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case machine == "" && cmd.Flags().Changed("timeout"):
				return cli.Usagef("--timeout limits a wait; add --wait-to-stop MACHINE")
			case timeout < 0:
				return cli.Usagef("--timeout: bad value %v; expected a positive duration, or 0 to check once", timeout)
			}
			control, err := controlOf(&flags)
			if err != nil {
				return err
			}
			var s cluster.Status
			if machine == "" {
				s, err = control.Status(cmd.Context())
			} else {
				s, err = waitToStop(cmd.Context(), control, machine, timeout)
			}
			if err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSONLine(cmd.OutOrStdout(), s)
			}
			if err = PrintCluster(cmd.OutOrStdout(), &s); err == nil && machine != "" {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "It is safe to stop %q now.\n", machine)
			}
			return err
		},
	}
	flags.AddWithLookup(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().StringVar(&machine, "wait-to-stop", "", "wait until this `machine` can be stopped without an outage")
	cmd.Flags().DurationVar(&timeout, "timeout", 10*time.Minute, "how long --wait-to-stop waits; 0 checks once")
	return cmd
}

// waitToStop polls the cluster status until the given machine can be stopped safely, and returns
// that status. If the local registry is still starting, it waits for that registry too.
func waitToStop(ctx context.Context, control cluster.Control, machine string, timeout time.Duration) (cluster.Status, error) {
	for deadline := time.Now().Add(timeout); ; {
		s, err := control.Status(ctx)
		temporary := !errors.Is(err, cluster.ErrNoCluster)
		if err == nil {
			err = s.CheckStop(machine)
			temporary = errors.Is(err, cluster.ErrNotYet)
		}
		if !temporary || !time.Now().Before(deadline) {
			return s, err
		}
		if sleep.For(ctx, statusPollInterval) != nil {
			return s, err
		}
	}
}

// PrintCluster prints the table and the advice of "cluster status".
func PrintCluster(w io.Writer, s *cluster.Status) error {
	const unknown = "-"
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "MACHINE\tROLE\tLAG\tDISK FREE\tCOMPARED\tSTATE")
	for _, m := range s.Machines {
		lag := unknown
		disk := unknown
		compared := unknown
		if m.Error == "" && s.MayFail >= 0 {
			lag = strconv.FormatUint(m.Lag, 10)
		}
		if m.DiskSize > 0 {
			disk = cli.Size(m.DiskFree) + " of " + cli.Size(m.DiskSize)
		}
		if at := m.Compared(); !at.IsZero() {
			compared = humanize.RelTime(at, m.Time, "ago", "from now")
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", cli.Printable(m.Name), cli.Printable(string(m.Role)), lag, disk, compared, cli.Printable(m.String()))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if s.EvictedBytes > 0 {
		fmt.Fprintf(w, "About %s of layers are on no machine, but only in the bucket; \"fsck\" checks them.\n", cli.Size(s.EvictedBytes))
	}
	_, err := fmt.Fprintln(w, cli.Printable(s.Advice()))
	return err
}
