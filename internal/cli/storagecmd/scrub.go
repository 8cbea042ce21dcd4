package storagecmd

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// Scrub returns the command "scrub".
func Scrub() *cobra.Command {
	var flags local.Flags
	var tool repairFlags
	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Compare replicas, and repair missing or damaged data",
		Long: `Read every replica of all data, and repair missing, outdated, or damaged copies from an
intact one. Run it regularly, and after replacing a disk or adding a group.

A blob that no group can read is fetched from the bucket, if there is one. Other such
data is reported and then treated as missing, so that the next push repairs it. If data
is lost permanently, --accept-loss discards it, and rebuilds the damaged listings. That
cannot be undone. Blobs that are only in the bucket are counted, but not checked;
"fsck --download" verifies them.

Registries can keep running; --rate limits the load. If a group is unreachable, scrub
compares the other groups, discards nothing, and exits with status 3.

In a cluster, scrub checks the disk of the machine where it runs, and compares that
machine's records with those of its peers. A machine that differs from the majority stops,
except with --dry-run. Each machine also does both in the background.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnlyWith("dry-run"),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return tool.run(cmd, &flags, standalone(withComparison(fsck.Scrub)))
		}),
	}
	flags.AddWithLookup(cmd)
	tool.add(cmd)
	cli.DryRunVar(cmd.Flags(), &tool.options.DryRun, "only report")
	cmd.Flags().BoolVar(&tool.acceptLoss, "accept-loss", false, "discard data that no group can read")
	return cmd
}

// withComparison makes a tool compare the records of all members afterwards, if a cluster member is
// running on this machine.
func withComparison(tool repairTool) repairTool {
	return func(ctx context.Context, s *backend.Storage, opt fsck.Options) (*fsck.Report, error) {
		report, err := tool(ctx, s, opt)
		dir := s.Parameters.Embedded
		if err != nil {
			return report, err
		}
		if dir == "" || s.Stale || !cluster.Belongs(dir) {
			return report, nil
		}
		return report, compareMembers(ctx, s, opt, report)
	}
}

func compareMembers(ctx context.Context, s *backend.Storage, opt fsck.Options, report *fsck.Report) error {
	c, err := cluster.Control{Dir: s.Parameters.Embedded, Secret: s.Parameters.Secret}.Compare(ctx, !opt.DryRun)
	switch {
	case err != nil:
		report.Complete = false
		return err
	case len(c.NotCompared) > 0:
		slog.Warn("records were not compared with machines that are unreachable or catching up", "machines", strings.Join(c.NotCompared, ", "))
	}
	for _, f := range comparisonFindings(c) {
		report.Findings = append(report.Findings, f)
		report.Problems[f.Problem]++
		report.Left++
		opt.Found(f)
	}
	return nil
}

func comparisonFindings(c cluster.Comparison) (findings []check.Finding) {
	for _, name := range c.Diverged {
		findings = append(findings, check.Finding{
			Problem: "diverged machine", Key: cli.Printable(name), Detail: "its records differ from the majority's",
			Remedy: "run cluster rejoin --export DIRECTORY on that machine",
		})
	}
	// The loop below reports the members that differ from this machine (c.Differing). Skip it if
	// this machine has itself diverged, because it would then report the healthy members. This
	// machine has diverged if it agrees with any member of c.Diverged, which may include itself.
	if slices.ContainsFunc(c.Diverged, func(name string) bool { return !slices.Contains(c.Differing, name) }) {
		return findings
	}
	for _, name := range c.Differing {
		if !slices.Contains(c.Diverged, name) {
			findings = append(findings, check.Finding{
				Problem: "different records", Key: cli.Printable(name), Detail: "no majority could decide which machine is right",
				Remedy: "start all machines, and run scrub again",
			})
		}
	}
	return findings
}
