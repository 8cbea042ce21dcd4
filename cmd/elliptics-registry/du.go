package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// spaceReport is the JSON output of "du".
type spaceReport struct {
	Repositories []usage.Space `json:"repositories"`
	Total        usage.Space   `json:"total"`
	// Garbage describes the data that will be removed. It is absent if "du" is limited to some
	// repositories.
	Garbage *gc.Garbage `json:"garbage,omitempty"`
	// FreeBy is the time by which the space of all deleted or unused data will be free. It is
	// absent if there is no such data.
	FreeBy *time.Time `json:"free_by,omitempty"`
	// Unfinished lists the uploads that clients can still continue, oldest first. It is absent if
	// "du" is limited to some repositories.
	Unfinished []gc.UnfinishedUpload `json:"unfinished_uploads,omitempty"`
	// Mirrored describes the images that are cached from other registries. It is absent if there
	// are no such images, or if "du" is limited to some repositories.
	Mirrored *mirroredSpace `json:"mirrored,omitempty"`
	// Evicted describes the blobs that are only in the bucket, and is absent if there are none.
	// These blobs also count towards all other sizes in this report.
	//
	// The figures come from the stored backup status, so they may be out of date. They always cover
	// the whole registry, even if "du" is limited to some repositories.
	Evicted *evictedSpace `json:"evicted,omitempty"`
	// Quotas are the quotas that apply to the listed repositories, the fullest first.
	Quotas []usage.QuotaUsage `json:"quotas,omitempty"`
}

type evictedSpace struct {
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
}

type mirroredSpace struct {
	Bytes int64 `json:"bytes"`           // the size of the cached images, counting shared layers once
	Space int64 `json:"space,omitempty"` // the cache's size limit (mirror.space); absent if there is none
}

func duCommand() *cobra.Command {
	var flags settingsFlags
	var report cli.ReportFlags
	var unique bool
	cmd := &cobra.Command{
		Use:   "du [REPOSITORY|PREFIX]",
		Short: "Show how much space repositories use",
		Long: `Show the size of each repository: the bytes of its manifests and of the blobs that they
name, counted once however many images and groups have them. A REPOSITORY or PREFIX limits
this to the repositories below it. The total counts shared blobs once. --unique also shows
how much no other repository shares, which is what removing the repository would free.

Layers of deleted images, and of images whose push is not finished, have a row of their own
until they are removed; quotas count them as well. Without an argument, the space that
deleted data still takes is shown with the time when it will be free, and so are unfinished
uploads. The usage of each quota that applies comes last. TAGS does not count the tags of
signatures and other attachments (sha256-...). Sizes and quotas include the layers that are
only in the bucket.` + cli.ExitHelp,
		Args: cobra.MaximumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			within := ""
			if len(args) > 0 {
				within = args[0]
				if err := checkRepository(within); err != nil {
					return err
				}
			}
			settings, err := flags.loadFor(&report)
			if err != nil {
				return err
			}
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				return measure(cmd, store, within, unique, int64(settings.Config.Mirror.Space), &report)
			})
		}),
	}
	flags.addWithLookup(cmd)
	report.AddFlags(cmd, "print the table only")
	cmd.Flags().BoolVar(&unique, "unique", false, "also show how much no other repository shares; reads all repositories")
	return cmd
}

func measure(cmd *cobra.Command, store *images.Store, within string, unique bool, mirrorSpace int64, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	show.Update(cli.Stage{Name: "reading manifests"})
	collector, reporter := gc.New(store, gc.Options{}), usage.New(store)
	// For text output, estimate the size of unreferenced blobs from a sample, which is faster. JSON
	// is for scripts, so it always has exact numbers.
	if !flags.WantsJSON() {
		reporter = reporter.Estimating()
	}
	var done spaceReport
	var err error
	if within == "" {
		done.Garbage = new(gc.Garbage)
		done.Repositories, done.Total, *done.Garbage, err = reporter.SpaceAndGarbage(cmd.Context(), unique)
	} else {
		done.Repositories, done.Total, err = reporter.Space(cmd.Context(), within, unique)
	}
	if err == nil {
		done.Quotas, err = reporter.Quotas(cmd.Context(), within)
	}
	if err == nil && within == "" {
		done.Unfinished, err = collector.UnfinishedUploads(cmd.Context())
		done.Unfinished = done.Unfinished[:min(len(done.Unfinished), maxItems)]
	}
	if err == nil && within == "" {
		var mirrored int64
		if mirrored, err = mirrorcache.New(store, mirrorcache.Options{}).Mirrored(cmd.Context()); mirrored > 0 {
			done.Mirrored = &mirroredSpace{mirrored, mirrorSpace}
		}
	}
	if err == nil {
		var status bucket.Status
		if status, err = bucket.ReadStatus(cmd.Context(), store); status.EvictedBlobs > 0 {
			done.Evicted = &evictedSpace{status.EvictedBlobs, status.EvictedBytes}
		}
		// ErrUnfinished means that a restore from the bucket into this registry has not finished.
		// Ignore that error, because the sizes are still useful: they show the restore's progress.
		if errors.Is(err, bucket.ErrUnfinished) {
			err = nil
		}
	}
	if err == nil && (done.Total.Unused > 0 || done.Garbage != nil && done.Garbage.Bytes > 0) {
		var last time.Time
		if last, err = collector.LastReviewDue(cmd.Context()); err == nil && !last.IsZero() {
			by := collector.FreeBy(last).UTC()
			done.FreeBy = &by
		}
	}
	show.End()
	switch {
	case errors.Is(err, images.ErrNameUnknown):
		return cli.ProblemsError{Err: err}
	case err != nil:
		return err
	}
	if done.Repositories == nil {
		done.Repositories = []usage.Space{}
	}
	return errors.Join(printSpace(flags.Text(cmd.OutOrStdout()), &done, unique), flags.Write(cmd.OutOrStdout(), done))
}

func printSpace(w io.Writer, r *spaceReport, unique bool) error {
	table := bufio.NewWriter(w) // The tabwriter would otherwise make a system call for each cell.
	t := tabwriter.NewWriter(table, 0, 0, 2, ' ', 0)
	row := func(bytes, own, manifests, tags any, name string) {
		if unique {
			fmt.Fprintf(t, "%v\t%v\t%v\t%v\t%s\n", bytes, own, manifests, tags, name)
		} else {
			fmt.Fprintf(t, "%v\t%v\t%v\t%s\n", bytes, manifests, tags, name)
		}
	}
	row("SIZE", "UNIQUE", "MANIFESTS", "TAGS", "REPOSITORY")
	for _, s := range r.Repositories {
		row(cli.Size(s.Bytes), cli.Size(s.Unique), s.Manifests, s.Tags, s.Repository)
	}
	if r.Total.Unused > 0 {
		row(cli.Size(r.Total.Unused), "", "", "", "(deleted images, unfinished pushes)")
	}
	if len(r.Repositories) != 1 || r.Total.Unused > 0 {
		row(cli.Size(r.Total.Bytes), "", r.Total.Manifests, r.Total.Tags, "total")
	}
	if err := errors.Join(t.Flush(), table.Flush()); err != nil {
		return err
	}
	if r.Total.Estimated {
		fmt.Fprintln(w, "the size of unreferenced blobs is estimated from a sample; du --json counts them all")
	}
	if e := r.Evicted; e != nil && r.Garbage == nil { // Garbage is nil if "du" was limited to some repositories.
		fmt.Fprintf(w, "the sizes include layers that are only in the bucket; the whole registry has about %s of them\n", cli.Size(e.Bytes))
	} else if e != nil {
		fmt.Fprintf(w, "about %s is on the disk, and %s is only in the bucket, which du does not check\n", cli.Size(max(0, r.Total.Bytes-e.Bytes)), cli.Size(e.Bytes))
	}
	if m := r.Mirrored; m != nil {
		of := ""
		if m.Space > 0 {
			of = " of " + cli.Size(m.Space)
		}
		fmt.Fprintf(w, "mirrored from other registries: %s%s\n", cli.Size(m.Bytes), of)
	}
	if r.Garbage != nil && r.Garbage.Bytes+r.Garbage.Trash > 0 {
		fmt.Fprintf(w, "deleted or unreferenced: %s, and %s in the trash\n", cli.Size(r.Garbage.Bytes), cli.Size(r.Garbage.Trash))
	}
	if r.FreeBy != nil {
		fmt.Fprintf(w, "the space of deleted images and unfinished pushes will be free by %s\n", r.FreeBy.Format(time.RFC3339))
	}
	printUnfinished(w, r.Unfinished)
	printQuotas(w, r.Quotas)
	return nil
}

// maxPrintedQuotas limits the number of quotas in the text output, since one rule can give every
// repository a quota.
const maxPrintedQuotas = 20

func printQuotas(w io.Writer, list []usage.QuotaUsage) {
	for i, q := range list {
		if i == maxPrintedQuotas {
			fmt.Fprintf(w, "%d more quotas are less full; --json lists all\n", len(list)-i)
			return
		}
		var limits []string
		if q.MaxBytes > 0 {
			limits = append(limits, cli.Size(q.Bytes)+" of "+cli.Size(q.MaxBytes))
		}
		if q.MaxTags > 0 {
			limits = append(limits, fmt.Sprintf("%d of %d tags", q.Tags, q.MaxTags))
		}
		fmt.Fprintf(w, "quota %q for %s: %s (%d%%)\n", q.Rule, q.Scope, strings.Join(limits, ", "), q.Percent())
	}
}

// maxUnfinished limits the number of unfinished uploads that are listed.
const maxUnfinished = 10

// printUnfinished lists unfinished uploads, oldest first.
func printUnfinished(w io.Writer, list []gc.UnfinishedUpload) {
	if len(list) == 0 {
		return
	}
	bytes := int64(0)
	for _, u := range list {
		bytes += u.Bytes
	}
	fmt.Fprintf(w, "unfinished uploads: %d, %s\n", len(list), cli.Size(bytes))
	for i, u := range list {
		if i == maxUnfinished {
			fmt.Fprintf(w, "  and %d more\n", len(list)-i)
			return
		}
		fmt.Fprintf(w, "  %s in %s, expires %s\n", cli.Size(u.Bytes), u.Repository, u.Expires.Format(time.RFC3339))
	}
}
