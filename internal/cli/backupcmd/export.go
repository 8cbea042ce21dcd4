package backupcmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/exporter"
)

const exportHelp = `Export images as OCI image layouts, one for each repository. DESTINATION is a new
directory, or a tar archive if it ends with .tar. skopeo, crane, oras, and zot can read
the result, and "import" restores it. REPOSITORY arguments select those repositories and
the ones nested below them; the default is all.

The export holds the images as they were at its start, even if clients push and delete
meanwhile. It includes untagged manifests, referrers, tag histories, and the digests of
immutable tags. Layers that are only in the bucket are downloaded, so the export fails if
the bucket is unavailable.

An export of the whole registry also contains the running images, the password hashes of
accounts, the hashes of tokens, and the URLs, headers, and secrets of teams' webhooks.
Select repositories if you hand the export to others. Only its owner can read a new
directory or archive.

For backups, use --snapshot. Each run then creates a dated export: a new directory in
DESTINATION, in which unchanged blobs are hard links to the previous one. Only new blobs
take space, and any dated export can be deleted with rm -r. --keep never removes an
export if the next one is from another store and lacks most of its manifests, as after
the loss of a volume. Each run names such exports. A removal by --keep cannot be undone.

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

// Export returns the command "export".
func Export() *cobra.Command {
	var f exporter.Flags
	cmd := &cobra.Command{
		Use:         "export DESTINATION [REPOSITORY ...]",
		Short:       "Write images as OCI layouts, and make backups",
		Long:        exportHelp,
		Example:     exportExamples,
		Args:        cobra.MinimumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE:        cli.WithExitStatus(func(cmd *cobra.Command, args []string) error { return f.Run(cmd, args[0], args[1:]) }),
	}
	f.Settings.AddWithLookup(cmd)
	f.Report.AddFlags(cmd, "print only what failed")
	f.Rate.AddFlags(cmd, "the registry")
	fs := cmd.Flags()
	fs.BoolVar(&f.Options.Snapshots, "snapshot", false, "create a dated export: a new directory in DESTINATION, with hard links to the previous one")
	fs.IntVar(&f.Options.Keep, "keep", 0, "with --snapshot, keep only this `number` of dated exports (default: all)")
	fs.StringVar(&f.Since, "since", "", "leave out the blobs of this earlier `export` and of its predecessors")
	fs.BoolVar(&f.Options.Verify, "verify", false, "read back and verify everything that was written")
	cli.DryRunVar(fs, &f.Options.DryRun, "only count what would be exported")
	fs.UintSliceVar(&f.Groups, "group", nil, "read only these `groups` (replicas); they may lack the latest changes")
	fs.Lookup("group").DefValue = "" // The help would show "(default [])".
	fs.BoolVar(&f.AcceptLoss, "accept-loss", false, "open a data directory with missing files, which then count as lost")
	cli.JobsVar(fs, &f.Options.Jobs)
	return cmd
}
