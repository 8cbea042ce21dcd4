package storagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

const defaultParallelChecks = 4

// repairFlags are the common flags of "repair", "fsck", and "scrub".
type repairFlags struct {
	options    fsck.Options
	acceptLoss bool
	isBrief    bool // see briefFindings
	rate       cli.ByteRate
	report     cli.ReportFlags
}

func (f *repairFlags) add(cmd *cobra.Command) {
	f.rate.AddFlags(cmd, "the storage")
	cmd.Flags().IntVar(&f.options.Parallel, "parallel", defaultParallelChecks, "records to check in parallel, 1 to 64")
	cmd.Flags().StringVar(&f.options.State, "state", "", "`file` that saves the progress, so that the same command can resume after an interruption")
	f.report.AddFlags(cmd, "print findings only")
}

// repairTool is fsck.Repair, fsck.Fsck, or fsck.Scrub.
type repairTool func(context.Context, *backend.Storage, fsck.Options) (*fsck.Report, error)

// standalone adds the steps that fsck and scrub need outside of a repair: it records the run, and
// looks for the lost images in the backup.
func standalone(tool repairTool) repairTool {
	return func(ctx context.Context, s *backend.Storage, opt fsck.Options) (*fsck.Report, error) {
		report, err := tool(ctx, s, opt)
		if report == nil {
			return nil, err
		}
		if rerr := fsck.SaveLastRun(context.WithoutCancel(ctx), s, report); rerr != nil && err == nil && !s.Stale {
			slog.Warn("cannot record this run for metrics", "error", rerr)
		}
		if err == nil && report.Left > 0 {
			if err := fsck.AddSavedImages(ctx, s, opt, report); err != nil {
				slog.Warn("cannot look for lost images in the bucket", "error", err)
			}
		}
		return report, err
	}
}

// run checks the flags, opens the storage, and runs tool on the storage.
func (f *repairFlags) run(cmd *cobra.Command, flags *local.Flags, tool repairTool) error {
	if f.options.Parallel < 1 || f.options.Parallel > 64 {
		return cli.Usagef("--parallel: bad value %d; expected a number from 1 to 64", f.options.Parallel)
	}
	f.options.Rate = int64(f.rate)
	if f.acceptLoss {
		f.options.Consent = check.DiscardUnreadable
	}
	settings, err := flags.LoadFor(&f.report)
	if err != nil {
		return err
	}
	if f.options.Images, err = options.Images(settings, slog.Default()); err != nil {
		return cli.UsageError{Err: err}
	}
	f.options.Bucket = func(store *images.Store) (fsck.Bucket, error) { return local.AttachBucket(settings, store) }
	return local.WithStorage(cmd, settings, func(s *backend.Storage) error {
		if err := s.Store().Groups().CheckListed(cmd.Context()); err != nil && !f.options.DryRun {
			return err
		}
		return f.examine(cmd, s, tool)
	})
}

// examine runs tool on the open storage, and reports its progress and findings.
func (f *repairFlags) examine(cmd *cobra.Command, s *backend.Storage, tool repairTool) error {
	show := cli.StartProgress(cmd, f.report.Quiet)
	defer show.End()
	f.options.Progress = func(p fsck.Progress) {
		show.Update(cli.Stage{Name: p.Phase, Done: p.Done, Total: p.Total, Unit: p.Unit, Left: p.Left})
	}
	found := f.report.Text(show.Stdout())
	var brief briefFindings
	f.options.Found = func(finding check.Finding) {
		if !f.isBrief || !brief.omits(finding) {
			fmt.Fprintln(found, finding)
		}
	}
	report, err := tool(cmd.Context(), s, f.options)
	show.End()
	if report == nil {
		return err
	}
	err = errors.Join(err, f.report.Write(cmd.OutOrStdout(), report))
	brief.printOmitted(f.report.Text(cmd.OutOrStdout()))
	if !f.report.Quiet {
		summarize(f.report.Text(cmd.OutOrStdout()), report)
	}
	printLostImages(cmd, f.report.Text(cmd.OutOrStdout()), report)
	switch {
	case err != nil:
		return err
	case len(report.Unreachable) > 0:
		return cli.IncompleteError{Err: fmt.Errorf("not everything was checked: no connection to %s; start the nodes that are down and try again", strings.Join(report.Unreachable, " "))}
	case report.Evicted.Error != "":
		return cli.IncompleteError{Err: fmt.Errorf("not all blobs that are only in the bucket were checked: %s", report.Evicted.Error)}
	case report.Left > 0:
		return cli.ProblemsError{Err: fmt.Errorf("%s left", problems(report.Left))}
	}
	return nil
}

func problems(n int) string {
	if n == 1 {
		return "1 problem is"
	}
	return humanize.Comma(int64(n)) + " problems are"
}

func summarize(w io.Writer, r *fsck.Report) {
	fmt.Fprintf(w, "%s records, %s; read %s in %s\n", humanize.Comma(int64(r.Records)), humanize.IBytes(r.Bytes),
		cli.Size(r.Read), r.Ended.Sub(r.Begun).Round(1e7))
	local.PrintEvicted(w, r.Evicted)
	switch {
	case len(r.Problems) == 0 && r.Complete && r.Evicted.Unchecked > 0:
		fmt.Fprintln(w, "nothing found on the disk")
		return
	case len(r.Problems) == 0 && r.Complete:
		fmt.Fprintln(w, "nothing found")
		return
	case len(r.Problems) == 0:
		fmt.Fprintln(w, "nothing found so far, but not everything was checked")
		return
	}
	var list []string
	for problem, n := range r.Problems {
		list = append(list, fmt.Sprintf("%d × %s", n, problem))
	}
	slices.Sort(list)
	fmt.Fprintf(w, "found: %s\nrepaired %d, %d remaining\n", strings.Join(list, ", "), r.Repaired, r.Left)
}
