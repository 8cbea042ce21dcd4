package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// collectReport is what garbage-collect reports in JSON.
type collectReport struct {
	DryRun      bool      `json:"dry_run"`
	Now         bool      `json:"now"`
	Begun       time.Time `json:"begun"`
	Ended       time.Time `json:"ended"`
	Complete    bool      `json:"complete"`
	Expired     int       `json:"expired"`     // tags and untagged manifests deleted by retention rules
	Notes       int       `json:"notes"`       // checks that were due
	Memberships int       `json:"memberships"` // blobs removed from a repository
	Blobs       int       `json:"blobs"`
	Bytes       int64     `json:"bytes"` // of the removed blobs
	Manifests   int       `json:"manifests"`
	Forgotten   int       `json:"forgotten"` // deleted manifests that can no longer be restored
	Uploads     int       `json:"uploads"`
	Chunks      int       `json:"chunks"`    // removed from the trash
	Condemned   int       `json:"condemned"` // unreferenced, to be removed after a grace period
	Young       int       `json:"young"`     // too recent, to be checked again

	// Retention lists the first maxExpired images deleted by retention rules.
	Retention []gc.Expired `json:"retention"`

	Waiting int       `json:"waiting"` // checks that are not due yet
	First   time.Time `json:"first"`   // when the first one is due
	Last    time.Time `json:"last"`
	// FreeBy is when the disk space of everything deleted will be free.
	FreeBy *time.Time `json:"free_by,omitempty"`
	// Items lists each decision, and LeftOut counts those beyond maxItems.
	Items   []collectItem `json:"items"`
	LeftOut int           `json:"left_out"`

	// Unfinished are uploads that clients can still continue, oldest first.
	Unfinished []gc.UnfinishedUpload `json:"unfinished_uploads"`
}

const maxExpired = 10_000

// collectItem is a decision of garbage-collect.
type collectItem struct {
	Done  string     `json:"done"` // removed, condemned, kept
	Kind  string     `json:"kind"`
	Name  string     `json:"name"`
	Bytes int64      `json:"bytes,omitempty"`
	Until *time.Time `json:"until,omitempty"`
}

// maxItems limits the size of a report.
const maxItems = 10_000

func garbageCollectCommand() *cobra.Command {
	var flags settingsFlags
	var report cli.ReportFlags
	var dry, now bool
	cmd := &cobra.Command{
		Use:     "garbage-collect",
		Aliases: []string{"gc"},
		Short:   "Remove unreferenced data",
		Long: `Remove unreferenced data: blobs that no manifest uses, parts of deleted indexes,
signatures and other referrers of deleted manifests, and abandoned uploads. "serve"
does the same automatically. Clients may push and pull meanwhile.

The retention rules of the configuration (policy.retention) are applied first. With
--dry-run, the tags that they would delete are listed with the reason.

Deleted images can be restored with "undelete" for a day, or as long as
storage.elliptics.keepdeleted says. Their space is freed in several steps after that.
Nothing is removed unless all groups can be read.

--now frees the space of everything deleted before it returns. Deleted and overwritten
images can then no longer be restored, pulls of them fail, and clients start again with
uploads that have received nothing for 15 minutes. A push that relies on a layer of a
deleted image may have to be repeated.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.loadFor(&report)
			if err != nil {
				return err
			}
			for _, mistake := range settings.Tolerated {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(mistake))
			}
			return withImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
				var audit *access.Audit
				if !dry {
					if audit, err = openAudit(settings); err != nil {
						return err
					}
				}
				opt := gc.RunOptions{DryRun: dry, Now: now}
				return collectGarbage(cmd, s, gc.New(store, gc.Options{}), opt, audit, &report)
			})
		}),
	}
	flags.add(cmd.Flags())
	report.AddFlags(cmd, "print nothing")
	// Other registries need to be offline for this, and scripts say so.
	cmd.Flags().Bool("offline", false, "")
	_ = cmd.Flags().MarkDeprecated("offline", "clients can push and pull meanwhile") // fails for unknown flags only
	cmd.Flags().BoolVarP(&dry, "dry-run", "d", false, "only list what would be removed")
	cmd.Flags().BoolVar(&now, "now", false, "free the space immediately; deleted images can no longer be restored")
	return cmd
}

// collectGarbage applies retention rules, runs the due checks, and empties the
// trash.
func collectGarbage(cmd *cobra.Command, s *backend.Storage, collector *gc.Collector, opt gc.RunOptions, audit *access.Audit, flags *cli.ReportFlags) error {
	dry := opt.DryRun
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	report := collectReport{DryRun: dry, Now: opt.Now, Begun: time.Now().UTC(), Retention: []gc.Expired{}, Items: []collectItem{}}
	show.Update(cli.Stage{Name: "applying retention rules"})
	err := collector.ApplyRetention(cmd.Context(), dry, func(e gc.Expired) {
		audit.Write(server.ExpiredRecord(e))
		if report.Expired++; report.Expired <= maxExpired {
			report.Retention = append(report.Retention, e)
		}
		if !flags.Quiet {
			printExpired(flags.Text(show.Stdout()), &e, dry)
		}
	})
	out := flags.Text(show.Stdout())
	deleted := false // whether anything can be undeleted
	found := func(r gc.Decision) {
		item := collectItem{Done: r.Done, Kind: r.Kind, Name: r.Name, Bytes: r.Bytes}
		if !r.Until.IsZero() {
			until := r.Until.UTC().Truncate(time.Second)
			item.Until = &until
		}
		deleted = deleted || item.Kind == "manifest" && item.Done == gc.Kept
		if len(report.Items) < maxItems {
			report.Items = append(report.Items, item)
		} else {
			report.LeftOut++
		}
		if !flags.Quiet {
			fmt.Fprintln(out, describeCollected(&item, dry))
		}
	}
	var r gc.Result
	if err == nil {
		const name = "checking for unreferenced data"
		show.Update(cli.Stage{Name: name})
		opt.Found = found
		opt.Progress = func(done, all int) {
			show.Update(cli.Stage{Name: name, Done: int64(done), Total: int64(all), Unit: "checks"})
		}
		r, err = collector.Run(cmd.Context(), opt)
	}
	if err == nil {
		if dry && opt.Now {
			found = nil // it would be removed, not kept
		}
		report.Waiting, report.First, report.Last, err = collector.Pending(cmd.Context(), found)
		report.First, report.Last = report.First.UTC(), report.Last.UTC()
	}
	if deleted && !report.Last.IsZero() {
		by := collector.FreeBy(report.Last)
		report.FreeBy = &by
	}
	if err == nil && !dry {
		show.Update(cli.Stage{Name: "emptying the trash", Unit: "chunks"})
		report.Chunks, err = collector.EmptyTrash(cmd.Context())
	}
	if err == nil && !dry && opt.Now {
		var more int
		more, err = collector.EmptyTrashNow(cmd.Context())
		report.Chunks += more
	}
	if err == nil && !dry && opt.Now {
		show.Update(cli.Stage{Name: "compacting"})
		err = s.Compact(cmd.Context())
	}
	report.Unfinished = []gc.UnfinishedUpload{}
	if err == nil {
		report.Unfinished, err = collector.UnfinishedUploads(cmd.Context())
		removed := make(map[string]bool) // a dry run has not removed them
		for _, i := range report.Items {
			removed[i.Name] = i.Kind == "upload" && i.Done == gc.Removed
		}
		report.Unfinished = slices.DeleteFunc(report.Unfinished, func(u gc.UnfinishedUpload) bool { return removed[u.Repository+"/"+u.ID] })
		report.Unfinished = report.Unfinished[:min(len(report.Unfinished), maxItems)]
	}
	show.End()
	report.Ended, report.Complete = time.Now().UTC(), err == nil
	report.Notes, report.Memberships, report.Blobs, report.Bytes = r.Checks, r.Memberships, r.Blobs, r.Bytes
	report.Manifests, report.Forgotten, report.Uploads, report.Condemned, report.Young = r.Manifests, r.Erased, r.Uploads, r.Condemned, r.Postponed
	if err == nil && !flags.Quiet {
		printCollection(flags.Text(cmd.OutOrStdout()), &report)
	}
	return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
}

func printExpired(w io.Writer, e *gc.Expired, dry bool) {
	verb := "deleted"
	if dry {
		verb = "would delete"
	}
	fmt.Fprintln(w, verb, e)
}

func describeCollected(i *collectItem, dry bool) string {
	s := i.Kind + " " + i.Name
	switch {
	case i.Done == gc.Removed && dry:
		s = "would remove " + s
	case i.Done == gc.Removed:
		s = "removed " + s
	case i.Done == gc.Condemned:
		s = "unreferenced: " + s + ", will be removed after " + i.Until.Format(time.RFC3339)
	default:
		s = "kept until " + i.Until.Format(time.RFC3339) + ": " + s
	}
	if i.Bytes > 0 {
		s += " (" + cli.Size(i.Bytes) + ")"
	}
	return s
}

func printCollection(w io.Writer, r *collectReport) {
	verb, expired := "removed", "deleted"
	if r.DryRun {
		verb, expired = "would remove", "would be deleted"
	}
	if r.Expired > 0 {
		fmt.Fprintf(w, "%s by retention rules: %d\n", expired, r.Expired)
	}
	fmt.Fprintf(w, "%s %s, %s (%s), %s\n", verb, cli.Plural(r.Manifests+r.Forgotten, "manifest"), cli.Plural(r.Blobs, "blob"), cli.Size(r.Bytes), cli.Plural(r.Uploads, "upload"))
	if r.Condemned+r.Young > 0 {
		fmt.Fprintf(w, "unreferenced, to be removed in a later run: %d; too recent, to be checked again: %d\n", r.Condemned, r.Young)
	}
	if r.Waiting > 0 {
		when := "at " + r.First.Format(time.RFC3339)
		if !r.Last.Equal(r.First) {
			when = "between " + r.First.Format(time.RFC3339) + " and " + r.Last.Format(time.RFC3339)
		}
		fmt.Fprintf(w, "recently pushed or deleted, to be checked %s: %d\n", when, r.Waiting)
	}
	if !r.DryRun {
		fmt.Fprintf(w, "removed %s of content deleted earlier\n", cli.Plural(r.Chunks, "chunk"))
	}
	printUnfinished(w, r.Unfinished)
	if r.FreeBy != nil {
		fmt.Fprintf(w, "the space of deleted images and unfinished pushes will be free by %s; to free it immediately, use --now\n", r.FreeBy.Format(time.RFC3339))
	}
}
