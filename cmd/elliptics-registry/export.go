package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

const exportHelp = `Export images as OCI image layouts, one for each repository. DESTINATION is a new
directory, or a tar archive if it ends with .tar. skopeo, crane, oras, and zot can read
the result, and "import" restores it. REPOSITORY arguments select those repositories and
the ones nested below them; the default is all.

The export holds the images as they were at its start, even if clients push and delete
meanwhile. It includes untagged manifests, referrers, tag histories, and the digests of
immutable tags. Layers that are only in the bucket are downloaded, so the export fails if
the bucket is unavailable.

An export of the whole registry also contains the password hashes of accounts, and the
hashes of tokens. Select repositories if you hand the export to others.

For backups, use --snapshot. Each run then creates a dated export: a new directory in
DESTINATION, in which unchanged blobs are hard links to the previous one. Only new blobs
take space, and any dated export can be deleted with rm -r.

A dated export of a cluster machine that is stopped or has no quorum may be out of date.
It is written, but no older export is removed, and the exit status is 1.

For air gaps, --since leaves out the blobs that an earlier export contains. Import the
exports in the order in which they were made.

The registry need not be running, and its data is not changed. If other replicas are
lost, --group exports from a single one. On a cluster machine that is stopped or has no
quorum, the command exports that machine's data, which may be out of date.

Anything that cannot be read is listed, and makes the exit status 1.` + cli.ExitHelp

const exportExamples = `  elliptics-registry export images
  elliptics-registry export team.tar team
  elliptics-registry export /backup --snapshot --keep 14 --verify
  elliptics-registry export week2.tar --since week1.tar
  elliptics-registry export rescued --data /var/lib/elliptics --group 2`

// exportFlags are the flags of "export".
type exportFlags struct {
	settings   settingsFlags
	report     cli.ReportFlags
	rate       cli.ByteRate
	options    export.ExportOptions
	since      string
	groups     []uint
	acceptLoss bool
	bucketErr  error // the reason why evicted blobs cannot be read
}

func exportCommand() *cobra.Command {
	var f exportFlags
	cmd := &cobra.Command{
		Use:     "export DESTINATION [REPOSITORY ...]",
		Short:   "Write images as OCI layouts, and make backups",
		Long:    exportHelp,
		Example: exportExamples,
		Args:    cobra.MinimumNArgs(1),
		RunE:    cli.WithExitStatus(func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0], args[1:]) }),
	}
	f.settings.addWithLookup(cmd)
	f.report.AddFlags(cmd, "print only what failed")
	f.rate.AddFlags(cmd, "the registry")
	fs := cmd.Flags()
	fs.BoolVar(&f.options.Snapshots, "snapshot", false, "create a dated export: a new directory in DESTINATION, with hard links to the previous one")
	fs.IntVar(&f.options.Keep, "keep", 0, "with --snapshot, keep only this `number` of dated exports (default: all)")
	fs.StringVar(&f.since, "since", "", "leave out the blobs of this earlier `export` and of its predecessors")
	fs.BoolVar(&f.options.Verify, "verify", false, "read back and verify everything that was written")
	fs.BoolVarP(&f.options.DryRun, "dry-run", "d", false, "only count what would be exported")
	fs.UintSliceVar(&f.groups, "group", nil, "read only these `groups` (replicas); they may lack the latest changes")
	fs.BoolVar(&f.acceptLoss, "accept-loss", false, "open a data directory with missing files, which then count as lost")
	jobsVar(fs, &f.options.Jobs)
	return cmd
}

// userAtHost matches a destination in the notation of scp and rsync.
var userAtHost = regexp.MustCompile(`^[^/@]+@[^/]+:`)

func (f *exportFlags) run(cmd *cobra.Command, destination string, repositories []string) error {
	for _, r := range repositories {
		if err := checkRepository(r); err != nil {
			return err
		}
	}
	switch {
	case f.options.Keep < 0:
		return cli.Usagef("--keep: bad value %d; expected a positive number", f.options.Keep)
	case f.options.Keep > 0 && !f.options.Snapshots:
		return cli.Usagef("--keep is for dated exports; add --snapshot")
	case f.since != "" && f.options.Snapshots:
		return cli.Usagef("--since cannot be used with --snapshot, because every dated export must be complete")
	}
	if err := export.CheckDestination(destination, f.options.Snapshots); err != nil {
		return cli.UsageError{Err: err}
	}
	if userAtHost.MatchString(destination) {
		cmd.PrintErrf("warning: %q is a local path, because an export cannot be written to another machine; put ./ before it if that is intended\n", destination)
	}
	if err := errors.Join(checkJobs(f.options.Jobs), f.report.Check()); err != nil {
		return err
	}
	f.options.Repositories, f.options.Rate = repositories, int64(f.rate)
	settings, err := f.load()
	if err != nil {
		return err
	}
	warnWithoutEmbeddedNode(cmd, &settings.Storage, "accept-loss")
	if f.since != "" {
		if f.options.Since, err = export.ReadBase(cmd.Context(), f.since, destination); err != nil {
			return cli.Usagef("--since: %v", explainPermission(err))
		}
	}
	return withReplicas(cmd, settings, func(store *images.Store, tokens *tokens.Store, outdated bool) error {
		f.options.Outdated = outdated
		f.options.Tokens, f.options.NoSync = tokens.Save, settings.Storage.Sync == "none"
		_, f.bucketErr = attachBucket(settings, store)
		return f.runExport(cmd, export.NewExporter(store, f.options), destination)
	})
}

// load loads the settings, and selects the groups that the export reads.
func (f *exportFlags) load() (*config.Settings, error) {
	f.settings.findInstalled()
	settings, err := f.settings.load()
	if err != nil {
		return nil, err
	}
	p := &settings.Storage
	p.AcceptLoss = f.acceptLoss
	if len(f.groups) > 0 {
		p.Groups = nil
		for _, g := range f.groups {
			p.Groups = append(p.Groups, uint32(g))
		}
	} else if there, err := node.Groups(p.Embedded); f.settings.given("data") && err == nil && len(there) == 1 {
		// --data names a directory with a single group, such as the directory of one Elliptics
		// node. Read only that group, because the registry's other groups are not there.
		p.Groups = there
	}
	return settings, checkStore(*p)
}

func (f *exportFlags) runExport(cmd *cobra.Command, ex *export.Exporter, destination string) error {
	show := cli.StartProgress(cmd, f.report.Quiet)
	defer show.End()
	show.Follow(func() cli.Stage {
		p := ex.Progress()
		if p.Verified > 0 {
			p.Bytes = p.Verified
			return transferStage("verifying", p)
		}
		return transferStage("exporting", p)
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
		printExported(f.report.Text(cmd.OutOrStdout()), report, f.report.Quiet)
	}
	if err := f.report.Write(cmd.OutOrStdout(), report); err != nil || ended != nil {
		return errors.Join(asProblem(ended), err)
	}
	if n := report.ProblemCount; n > 0 {
		return cli.ProblemsError{Err: fmt.Errorf("%w %s for the reasons above", errIncompleteExport, cli.Plural(n, "item"))}
	}
	if report.Outdated && f.options.Snapshots {
		return cli.ProblemsError{Err: fmt.Errorf("the export may be out of date (%s), because this machine is stopped or out of its cluster; "+
			"no older export was removed; run \"cluster status\" on a running machine, or run the backup there", describeNewestTag(report))}
	}
	return nil
}

// errIncompleteExport means that an export has finished, but had to leave out some of the content.
var errIncompleteExport = errors.New("cannot export")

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
	s, log, err := openTool(cmd, settings)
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
	store, err := openImages(ctx, settings, records, log)
	if err != nil {
		return err
	}
	return tool(store, tokens.New(records, tokens.Options{ReadOnly: true, Logger: log}), s.MayBeOutdated())
}
