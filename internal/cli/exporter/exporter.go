package exporter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Flags are the flags of "export".
type Flags struct {
	Settings   local.Flags
	Report     cli.ReportFlags
	Rate       cli.ByteRate
	Options    export.ExportOptions
	Since      string
	Groups     []uint
	AcceptLoss bool
	bucketErr  error // the reason why evicted blobs cannot be read
}

// userAtHost matches a destination in the notation of scp and rsync.
var userAtHost = regexp.MustCompile(`^[^/@]+@[^/]+:`)

// Run checks the flags, and exports the repositories, or all if there are none, to destination.
func (f *Flags) Run(cmd *cobra.Command, destination string, repositories []string) error {
	for _, r := range repositories {
		if err := target.CheckRepository(r); err != nil {
			return err
		}
	}
	switch {
	case f.Options.Keep < 0:
		return cli.Usagef("--keep: bad value %d; expected a positive number", f.Options.Keep)
	case f.Options.Keep > 0 && !f.Options.Snapshots:
		return cli.Usagef("--keep is for dated exports; add --snapshot")
	case f.Since != "" && f.Options.Snapshots:
		return cli.Usagef("--since cannot be used with --snapshot, because every dated export must be complete")
	}
	if err := export.CheckDestination(destination, f.Options.Snapshots); err != nil {
		return cli.UsageError{Err: err}
	}
	if userAtHost.MatchString(destination) {
		cmd.PrintErrf("warning: %q is a local path, because an export cannot be written to another machine; put ./ before it if that is intended\n", destination)
	}
	if err := errors.Join(cli.CheckJobs(f.Options.Jobs), f.Report.Check()); err != nil {
		return err
	}
	f.Options.Repositories, f.Options.Rate = repositories, int64(f.Rate)
	settings, err := f.load()
	if err != nil {
		return err
	}
	local.WarnWithoutEmbeddedNode(cmd, &settings.Storage, "accept-loss")
	if f.Since != "" {
		if f.Options.Since, err = export.ReadBase(cmd.Context(), f.Since, destination); err != nil {
			return cli.Usagef("--since: %v", local.ExplainPermission(err))
		}
	}
	return withReplicas(cmd, settings, func(store *images.Store, tokens *tokens.Store, outdated bool) error {
		f.Options.Outdated = outdated
		f.Options.Tokens, f.Options.NoSync = tokens.Save, settings.Storage.Sync == "none"
		_, f.bucketErr = local.AttachBucket(settings, store)
		return f.runExport(cmd, export.NewExporter(store, f.Options), destination)
	})
}

// load loads the settings, and selects the groups that the export reads.
func (f *Flags) load() (*config.Settings, error) {
	f.Settings.FindInstalled()
	settings, err := f.Settings.Load()
	if err != nil {
		return nil, err
	}
	p := &settings.Storage
	p.AcceptLoss = f.AcceptLoss
	if len(f.Groups) > 0 {
		p.Groups = nil
		for _, g := range f.Groups {
			p.Groups = append(p.Groups, uint32(g))
		}
	} else if there, err := node.Groups(p.Embedded); f.Settings.Given("data") && err == nil && len(there) == 1 {
		// --data names a directory with a single group, such as the directory of one Elliptics
		// node. Read only that group, because the registry's other groups are not there.
		p.Groups = there
	}
	return settings, local.CheckStore(*p)
}

func (f *Flags) runExport(cmd *cobra.Command, ex *export.Exporter, destination string) error {
	show := cli.StartProgress(cmd, f.Report.Quiet)
	defer show.End()
	show.Follow(func() cli.Stage {
		p := ex.Progress()
		if p.Verified > 0 {
			p.Bytes = p.Verified
			return cli.TransferStage("verifying", p)
		}
		return cli.TransferStage("exporting", p)
	})
	report, ended := ex.Run(cmd.Context(), destination)
	show.End()
	switch {
	case errors.Is(ended, context.Canceled):
		ended = errors.New("interrupted; to continue, run the same command again")
	case errors.Is(ended, store.ErrEvicted) && f.bucketErr != nil:
		ended = fmt.Errorf("cannot export the layers that are only in the bucket: %w", f.bucketErr)
	case errors.Is(ended, export.ErrDestination):
		ended = cli.UsageError{Err: ended}
	}
	if ended == nil || report.ProblemCount > 0 {
		printExported(f.Report.Text(cmd.OutOrStdout()), report, f.Report.Quiet)
	}
	for _, name := range report.Kept {
		cmd.PrintErrf("warning: %s is never pruned, because the next export is from another store and lacks most of its images; import it if you need them, and then delete it\n",
			filepath.Join(destination, name))
	}
	if err := f.Report.Write(cmd.OutOrStdout(), report); err != nil {
		return errors.Join(target.AsProblem(ended), err)
	}
	if ended != nil {
		return target.AsProblem(ended)
	}
	lacksOnlyAcceptedLoss := f.AcceptLoss && slices.Equal(report.Problems, []export.Problem{images.DamagedList(store.AnyList)})
	if n := report.ProblemCount; n > 0 && !lacksOnlyAcceptedLoss {
		return cli.ProblemsError{Err: fmt.Errorf("%w %s for the reasons above", ErrIncomplete, cli.Plural(n, "item"))}
	}
	if report.Outdated && f.Options.Snapshots {
		return cli.ProblemsError{Err: fmt.Errorf("the export may be out of date (%s), because this machine is stopped or out of its cluster; "+
			"no older export was removed; run \"cluster status\" on a running machine, or run the backup there", describeNewestTag(report))}
	}
	return nil
}

// ErrIncomplete means that an export has finished, but had to leave out some of the content.
var ErrIncomplete = errors.New("cannot export")

func describeNewestTag(r *export.ExportReport) string {
	if r.NewestTag.IsZero() {
		return "it has no tags"
	}
	return "its newest tag was set at " + r.NewestTag.Format(time.RFC3339)
}

func printExported(w io.Writer, r *export.ExportReport, quiet bool) {
	for _, p := range r.Problems {
		fmt.Fprintln(w, "failed:", p)
	}
	if n := r.ProblemCount - len(r.Problems); n > 0 {
		fmt.Fprintln(w, "and", cli.Plural(n, "other problem"))
	}
	if quiet || !r.Complete {
		return
	}
	verb, copied := "exported", "copied"
	if r.DryRun {
		verb, copied = "would export", "would copy"
	}
	age := "as of " + r.Moment.Format(time.RFC3339)
	if r.Outdated {
		age = "from a machine that may be out of date; " + describeNewestTag(r)
	}
	fmt.Fprintf(w, "%s %s and %s of %s, %s\n", verb, cli.Plural(r.Manifests, "manifest"), cli.Plural(r.Tags, "tag"), cli.Plural(r.Repositories, "repository"), age)
	fmt.Fprintf(w, "%s %s, %s\n", copied, cli.Plural(r.Blobs, "blob"), cli.Size(r.Bytes))
	if r.EvictedBlobs > 0 {
		fmt.Fprintf(w, "of those, only in the bucket: %s, %s\n", cli.Plural(r.EvictedBlobs, "blob"), cli.Size(r.EvictedBytes))
	}
	if r.Omitted > 0 {
		fmt.Fprintf(w, "left out %s of earlier exports\n", cli.Plural(r.Omitted, "blob"))
	}
	if r.Partial > 0 {
		fmt.Fprintf(w, "incomplete: %s, with layers that were never pulled; only a mirror of the same registry can fetch them\n", cli.Plural(r.Partial, "mirrored manifest"))
	}
	for _, name := range r.Removed {
		fmt.Fprintln(w, "removed export", name)
	}
	if r.Path != "" {
		fmt.Fprintln(w, r.Path)
	}
}

// replicaTool is a function that reads the images and tokens of a registry. If outdated is true,
// the data may be stale, because it comes from a cluster member that is stopped or has no quorum.
type replicaTool func(store *images.Store, tokens *tokens.Store, outdated bool) error

// withReplicas opens a registry's storage for reading, and passes its images and tokens to tool.
// The registry need not be running or even able to start, and some of its groups may be missing.
func withReplicas(cmd *cobra.Command, settings *config.Settings, tool replicaTool) (err error) {
	ctx := cmd.Context()
	s, log, err := local.OpenTool(cmd, settings)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.WaitForTool(ctx); err != nil {
		if ctx.Err() == nil && len(s.MissingGroups()) < len(settings.Storage.Groups) {
			err = fmt.Errorf("%w, or export from a reachable group with --group", err)
		}
		return err
	}
	records, err := s.ReadOnly(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, records.Close()) }()
	settings.Config.Storage.Maintenance.ReadOnly.Enabled = true // A store without an ID gets none.
	store, err := local.OpenImages(ctx, settings, records, log)
	if err != nil {
		return err
	}
	return tool(store, tokens.New(records, tokens.Options{ReadOnly: true, Logger: log}), s.MayBeOutdated())
}
