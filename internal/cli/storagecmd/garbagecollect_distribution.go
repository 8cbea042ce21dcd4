package storagecmd

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
)

// DistributionCollectReport is what "garbage-collect" reports in JSON for Distribution's layout.
type DistributionCollectReport struct {
	DryRun         bool      `json:"dry_run"`
	DeleteUntagged bool      `json:"delete_untagged"`
	Begun          time.Time `json:"begun"`
	Ended          time.Time `json:"ended"`
	Complete       bool      `json:"complete"`
	distgc.Report
	// Items lists up to maxItems manifests and blobs, and LeftOut counts the others.
	Items   []distgc.Item `json:"items"`
	LeftOut int           `json:"left_out"`
}

// distributionFlags are the flags of "garbage-collect" that only Distribution's layout has.
type distributionFlags struct{ deleteUntagged, confirmed bool }

func (f *distributionFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&f.deleteUntagged, "delete-untagged", "m", false, "in Distribution's layout, also collect the manifests that have no tag")
	cmd.Flags().BoolVar(&f.confirmed, "yes", false, "in Distribution's layout, confirm once that every registry has a current storage driver")
}

// checkUnused fails if a flag is set although the storage has no images of Distribution.
func (f *distributionFlags) checkUnused() error {
	const (
		cause  = "the storage is empty, or belongs to serve"
		remedy = "push an image through Distribution first, or check storage.elliptics.namespace"
	)
	switch {
	case f.deleteUntagged:
		return cli.Usagef(`--delete-untagged is for Distribution's images, but %s; %s; for the images of serve, use "rm --untagged"`, cause, remedy)
	case f.confirmed:
		return cli.Usagef("--yes is for Distribution's images, but %s; %s", cause, remedy)
	}
	return nil
}

// collectDistribution is "garbage-collect" without --now for Distribution's layout.
func collectDistribution(cmd *cobra.Command, settings *config.Settings, own distributionFlags, dry bool, flags *cli.ReportFlags) error {
	if settings.Config.Proxy.RemoteURL != "" {
		return cli.UsageError{Err: distgc.ErrCache}
	}
	return local.WithStorage(cmd, settings, func(s *backend.Storage) (err error) {
		show := cli.StartProgress(cmd, flags.Quiet)
		defer show.End()
		out := flags.Text(show.Stdout())
		report := DistributionCollectReport{DryRun: dry, DeleteUntagged: own.deleteUntagged, Begun: time.Now().UTC(), Items: []distgc.Item{}}
		opt := distgc.Options{DeleteUntagged: own.deleteUntagged, DryRun: dry, Confirmed: own.confirmed}
		opt.Progress = func(stage string, done, total int) {
			show.Update(cli.Stage{Name: stage, Done: int64(done), Total: int64(total), Unit: "files"})
		}
		opt.Found = func(item distgc.Item) {
			if len(report.Items) < maxItems {
				report.Items = append(report.Items, item)
			} else {
				report.LeftOut++
			}
			if !flags.Quiet {
				printItem(out, item, dry)
			}
		}
		report.Report, err = distgc.Collect(cmd.Context(), s.Store(), opt)
		show.End()
		switch {
		case errors.Is(err, distgc.ErrUnconfirmed):
			return cli.Usagef("%v; make sure that every registry on this storage was built with this version's driver or a later one, "+
				"and then repeat this command once with --yes", err)
		case errors.Is(err, distgc.ErrCache):
			return cli.UsageError{Err: err}
		}
		report.Ended = time.Now().UTC()
		report.Complete = err == nil
		if report.Complete && !flags.Quiet {
			printDistributionCollection(flags.Text(cmd.OutOrStdout()), &report)
		}
		return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
	})
}

// verbFor returns a past participle, or what a dry run says instead.
func verbFor(done string, dry bool) string {
	if !dry {
		return done
	}
	return map[string]string{"marked": "would mark", "deleted": "would delete", "kept": "would keep"}[done]
}

func printItem(w io.Writer, item distgc.Item, dry bool) {
	line := verbFor(item.Done, dry) + " " + item.Kind + " " + cli.Printable(item.Name)
	if item.Bytes > 0 {
		line += " (" + cli.Size(item.Bytes) + ")"
	}
	fmt.Fprintln(w, line)
}

func printDistributionCollection(w io.Writer, r *DistributionCollectReport) {
	describe := func(c distgc.Counts) string {
		return fmt.Sprintf("%s, %s (%s), %s", cli.Plural(c.Manifests, "manifest"), cli.Plural(c.Blobs, "blob"), cli.Size(c.Bytes), cli.Plural(c.Links, "link"))
	}
	fmt.Fprintln(w, verbFor("deleted", r.DryRun), describe(r.Deleted))
	fmt.Fprintln(w, verbFor("marked", r.DryRun), describe(r.Marked))
	if r.Waiting != (distgc.Counts{}) {
		fmt.Fprintln(w, "still marked from earlier runs:", describe(r.Waiting))
	}
	if r.Kept != (distgc.Counts{}) {
		fmt.Fprintln(w, verbFor("kept", r.DryRun), "what was marked, but is in use:", describe(r.Kept))
	}
	if !r.Next.IsZero() && (!r.DryRun || r.Waiting != (distgc.Counts{})) {
		fmt.Fprintln(w, "a run after", r.Next.Format(time.RFC3339), "can delete more")
	}
}
