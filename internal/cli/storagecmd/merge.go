package storagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// Merge returns the command "merge".
func Merge() *cobra.Command {
	var flags local.Flags
	var rate cli.ByteRate
	var report cli.ReportFlags
	var opt fsck.Options
	cmd := &cobra.Command{
		Use:   "merge",
		Short: "Rebalance records after nodes have joined or left",
		Long: `Move records to the nodes that own their keys. Records become misplaced when a node
joins a group and takes over keys, or when a node is down and other nodes take its
writes. Registries can still read such records, but suspend garbage collection until
they are moved.

To decommission a node, use --leave. It moves the node's records to the other nodes, and
exits with status 1 until the node can be stopped. --gone declares that the unreachable
nodes are lost permanently. Both take effect on all registries that use the groups.

--gone cannot be undone, so list its nodes with --dry-run, and name them with --node.
Without names, it refuses if an unreachable node would cost the majority of the groups.

Registries can keep running; --rate limits the load. An interrupted run can be repeated.
Only the records of this registry are moved, unless --all-namespaces is given.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			if opt.Parallel < 1 || opt.Parallel > 64 {
				return cli.Usagef("--parallel: bad value %d; expected a number from 1 to 64", opt.Parallel)
			}
			if opt.DryRun && len(opt.Leaving) > 0 {
				return cli.Usagef("--dry-run cannot be combined with --leave")
			}
			if cmd.Flags().Changed("node") && (!opt.Gone || len(opt.GoneNodes) == 0) {
				return cli.Usagef("--node needs --gone, and the address of a node")
			}
			if cmd.Flags().Changed("leave") && len(opt.Leaving) == 0 {
				return cli.Usagef("--leave: no node was given")
			}
			for _, node := range opt.Leaving {
				if _, err := wire.ParseRemote(node); err != nil {
					return cli.Usagef("--leave: %w", err)
				}
			}
			opt.Rate = int64(rate)
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			return local.WithStorage(cmd, settings, func(s *backend.Storage) error {
				for i, node := range opt.Leaving {
					opt.Leaving[i] = cli.NodeName(s.Nodes(), node)
				}
				for i, node := range opt.GoneNodes {
					opt.GoneNodes[i] = cli.NodeName(s.Nodes(), node)
				}
				return merge(cmd, s, opt, &report)
			})
		}),
	}
	flags.AddWithLookup(cmd)
	rate.AddFlags(cmd, "the nodes")
	report.AddFlags(cmd, "print failures only")
	cmd.Flags().IntVar(&opt.Parallel, "parallel", 4, "records to move in parallel, 1 to 64")
	cli.DryRunVar(cmd.Flags(), &opt.DryRun, "only count the records that would be moved, or list the nodes of --gone")
	cmd.Flags().BoolVar(&opt.AllNamespaces, "all-namespaces", false, "also move records of other namespaces and programs")
	cmd.Flags().StringSliceVar(&opt.Leaving, "leave", nil, "`address:port` of a node to take out of its group; can be repeated")
	cmd.Flags().BoolVar(&opt.Gone, "gone", false, "declare the unreachable nodes lost permanently, including data that only they had")
	cmd.Flags().StringSliceVar(&opt.GoneNodes, "node", nil, "with --gone, declare only the node at `address:port` lost; can be repeated")
	return cmd
}

func merge(cmd *cobra.Command, s *backend.Storage, opt fsck.Options, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	opt.Progress = func(p fsck.Progress) {
		show.Update(cli.Stage{Name: p.Phase, Done: p.Done, Total: p.Total, Unit: p.Unit})
	}
	found := flags.Text(show.Stdout())
	opt.Found = func(finding check.Finding) { fmt.Fprintln(found, finding) }
	report, err := fsck.Merge(cmd.Context(), s, opt)
	show.End()
	if errors.Is(err, fsck.ErrUnknownNode) {
		return cli.UsageError{Err: err}
	}
	if report == nil {
		return err
	}
	err = errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
	switch {
	case flags.Quiet:
	case opt.DryRun && opt.Gone:
		fmt.Fprintf(flags.Text(cmd.OutOrStdout()), "would be lost permanently: %s\n", cmp.Or(strings.Join(report.Gone, " "), "no node"))
	default:
		summarizeMerge(flags.Text(cmd.OutOrStdout()), report)
	}
	switch {
	case err != nil:
		return err
	case opt.DryRun && report.Misplaced > 0:
		return cli.ProblemsError{Err: fmt.Errorf("%s records are misplaced", humanize.Comma(report.Misplaced))}
	case len(report.Leaving) < len(opt.Leaving):
		busy := slices.DeleteFunc(slices.Clone(opt.Leaving), func(node string) bool { return slices.Contains(report.Leaving, node) })
		return cli.ProblemsError{Err: fmt.Errorf("%s cannot be stopped yet; the findings list the remaining records, and how to move them", strings.Join(busy, " "))}
	}
	return nil
}

func summarizeMerge(w io.Writer, r *fsck.MergeReport) {
	if r.DryRun {
		fmt.Fprintf(w, "%s misplaced records\n", humanize.Comma(r.Misplaced))
	} else {
		fmt.Fprintf(w, "moved %s records, %s, in %s\n", humanize.Comma(r.Moved), cli.Size(r.Bytes), r.Ended.Sub(r.Begun).Round(1e7))
	}
	if r.Others > 0 {
		fmt.Fprintf(w, "left %s misplaced records of other namespaces; to move them, add --all-namespaces\n", humanize.Comma(r.Others))
	}
	if r.Removed > 0 {
		fmt.Fprintf(w, "removed %s empty records of earlier runs\n", humanize.Comma(int64(r.Removed)))
	}
	if len(r.Gone) > 0 {
		fmt.Fprintf(w, "lost permanently: %s\n", strings.Join(r.Gone, " "))
	}
	if r.Complete && len(r.Leaving) > 0 {
		fmt.Fprintf(w, "can be stopped and removed from the configuration: %s\n", strings.Join(r.Leaving, " "))
	}
}
