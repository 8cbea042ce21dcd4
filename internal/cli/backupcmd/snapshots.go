package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// SnapshotList is the JSON output of "bucket snapshots".
type SnapshotList struct {
	Snapshots []snapshotEntry `json:"snapshots"`
}

type snapshotEntry struct {
	Name       string `json:"name"`
	Branch     string `json:"branch"`
	Superseded bool   `json:"superseded"`
	// Inherited is true if the snapshot is in a superseded branch, but is still an ancestor of the
	// bucket's newest snapshot. For example, if branch B was forked from the third snapshot of
	// branch A and has superseded A, the first three snapshots of A are inherited.
	Inherited bool      `json:"inherited"`
	Time      time.Time `json:"time"`
	Manifests int       `json:"manifests"`
	Tags      int       `json:"tags"`
	Error     string    `json:"error,omitempty"` // why the snapshot cannot be read
}

func (e snapshotEntry) branchState() string {
	switch {
	case e.Inherited:
		return "ancestor"
	case e.Superseded:
		return "superseded"
	}
	return "open"
}

func bucketSnapshotsCommand() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	cmd := &cobra.Command{
		Use:   "snapshots [s3://BUCKET/PREFIX]",
		Short: "List the snapshots in a bucket",
		Long: `List the snapshots that "restore" and "import" can read. The part of a name before the
slash is the branch. Without an argument, the command lists this registry's bucket.` + cli.ExitHelp,
		Args:        cobra.MaximumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := report.Check(); err != nil {
				return err
			}
			b, err := findBucket(cmd, &flags, args)
			if err != nil {
				return err
			}
			list, err := listSnapshots(cmd.Context(), b)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				return cli.ProblemsError{Err: fmt.Errorf("%s %w; check the prefix", b, restore.ErrNoBackup)}
			}
			if !report.Quiet {
				table := tabwriter.NewWriter(cli.PrintableLines(report.Text(cmd.OutOrStdout())), 0, 0, 2, ' ', 0)
				fmt.Fprintln(table, "TIME\tTAGS\tMANIFESTS\tBRANCH\tSNAPSHOT")
				for _, e := range list {
					branch := e.branchState()
					if e.Error != "" {
						fmt.Fprintf(table, "unreadable\t\t\t%s\t%s\n", branch, e.Name)
					} else {
						fmt.Fprintf(table, "%s\t%d\t%d\t%s\t%s\n", e.Time.Local().Format(time.RFC3339), e.Tags, e.Manifests, branch, e.Name)
					}
				}
				_ = table.Flush()
			}
			return report.Write(cmd.OutOrStdout(), SnapshotList{list})
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	return cmd
}

// findBucket returns the bucket at the URL in the arguments, or else the registry's bucket. It
// opens the registry's storage only if the configuration does not name the bucket.
func findBucket(cmd *cobra.Command, flags *local.Flags, args []string) (b *layout.Bucket, err error) {
	flags.FindInstalled()
	settings, err := flags.Load()
	if err != nil {
		return nil, err
	}
	if len(args) == 0 && settings.Config.Bucket.URL == "" {
		if err := local.CheckStore(settings.Storage); err != nil {
			return nil, err
		}
		err = local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) (err error) {
			b, err = (&bucketTool{cmd: cmd, settings: settings, storage: s, store: store}).open()
			return err
		})
		return b, err
	}
	if b, err = options.BucketAt(settings.Config, append(args, settings.Config.Bucket.URL)[0]); err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return b, nil
}

func listSnapshots(ctx context.Context, b *layout.Bucket) ([]snapshotEntry, error) {
	h, err := b.History(ctx)
	if err != nil {
		return nil, err
	}
	chain := h.Chain(h.Newest())
	list := make([]snapshotEntry, len(h.Entries))
	err = b.Each(ctx, len(list), func(ctx context.Context, i int) error {
		name := h.Entries[i].Name
		entry := snapshotEntry{Name: name.String(), Branch: name.Branch, Superseded: h.SupersededBy(name.Branch) != ""}
		entry.Inherited = entry.Superseded && slices.Contains(chain, h.Entries[i])
		switch s, err := b.ReadSnapshot(ctx, name); {
		case errors.Is(err, layout.ErrExpired):
			return nil
		case errors.Is(err, layout.ErrDamaged):
			entry.Error = err.Error()
		case err != nil:
			return err
		default:
			entry.Time = s.Time
			entry.Manifests = s.Manifests
			entry.Tags = s.Tags
		}
		list[i] = entry
		return nil
	})
	return slices.DeleteFunc(list, func(e snapshotEntry) bool { return e.Name == "" }), err
}
