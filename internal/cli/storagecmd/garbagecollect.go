package storagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	records "github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CollectReport is what "garbage-collect" reports in JSON.
type CollectReport struct {
	DryRun      bool      `json:"dry_run"`
	Now         bool      `json:"now"`
	Begun       time.Time `json:"begun"`
	Ended       time.Time `json:"ended"`
	Complete    bool      `json:"complete"`
	Expired     int       `json:"expired"`     // tags and untagged manifests deleted by retention rules
	Notes       int       `json:"notes"`       // the number of scheduled garbage checks that were due in this run
	Memberships int       `json:"memberships"` // removed links between a repository and a blob
	Blobs       int       `json:"blobs"`
	Bytes       int64     `json:"bytes"` // the size of the removed blobs
	Manifests   int       `json:"manifests"`
	Forgotten   int       `json:"forgotten"` // deleted manifests that can no longer be restored
	Uploads     int       `json:"uploads"`
	Chunks      int       `json:"chunks"`    // chunks removed from the trash
	Condemned   int       `json:"condemned"` // unreferenced objects, to be removed after a grace period
	Young       int       `json:"young"`     // objects to be checked again later, because they are still needed or restorable

	// RemovedManifests is Manifests plus Forgotten, except that a manifest that this run has both
	// deleted and made unrestorable counts only once.
	RemovedManifests int `json:"removed_manifests"`

	// Retention lists the images that retention rules deleted, up to maxExpired of them.
	Retention []gc.Expired `json:"retention"`
	// Deferred lists the deletions that only wait for a timer, up to maxExpired of them. Only a dry
	// run reports them.
	Deferred []gc.Expired `json:"deferred,omitempty"`
	// RetentionBytes is what the repositories no longer need after the deletions in Expired. Only a
	// dry run estimates it.
	RetentionBytes int64 `json:"retention_bytes,omitempty"`
	// Forecast describes the later deletions if nobody pushes or pulls, including the deferred
	// ones. It lists up to maxExpired of them. Only a dry run has it.
	Forecast gc.Outlook `json:"forecast,omitzero"`

	Waiting int       `json:"waiting"` // the number of scheduled garbage checks that are not due yet
	First   time.Time `json:"first"`   // when the earliest of the checks counted in Waiting is due
	Last    time.Time `json:"last"`
	// FreeBy is the time by which the disk space of all deleted data will be free.
	FreeBy *time.Time `json:"free_by,omitempty"`
	// Items lists the objects that were removed, scheduled for removal, or kept for now, up to
	// maxItems of them. LeftOut is the number of further objects that are not listed.
	Items   []collectItem `json:"items"`
	LeftOut int           `json:"left_out"`

	// UnfinishedPushes describes the layers that were kept despite --now, because a client may
	// still push the manifest that refers to them.
	UnfinishedPushes db.AwaitedBlobs `json:"unfinished_pushes,omitzero"`
	// Unfinished are uploads that clients can still continue, oldest first.
	Unfinished []gc.UnfinishedUpload `json:"unfinished_uploads"`

	includesExpired bool
}

const maxExpired = 10_000

// collectItem describes what "garbage-collect" decided to do with one object.
type collectItem struct {
	Done  string     `json:"done"` // "removed", "condemned" (to be removed after a grace period), or "kept"
	Kind  string     `json:"kind"`
	Name  string     `json:"name"`
	Bytes int64      `json:"bytes,omitempty"`
	Until *time.Time `json:"until,omitempty"`
}

// maxItems is the maximum length of each of the lists Items and Unfinished in a CollectReport.
const maxItems = 10_000

// GarbageCollect returns the command "garbage-collect".
func GarbageCollect() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	var distribution distributionFlags
	var dry, now, includeExpired bool
	cmd := &cobra.Command{
		Use:     "garbage-collect",
		Aliases: []string{"gc"},
		Short:   "Remove unreferenced data",
		Long: `Remove unreferenced data: blobs that no manifest uses, parts of deleted indexes,
signatures and other referrers of deleted manifests, and abandoned uploads. "serve"
does the same automatically. Clients may push and pull meanwhile.

The retention rules of the configuration (policy.retention) are applied first. With
--dry-run, the tags that they would delete are listed with the reason, followed by those
that will expire later unless somebody pushes or pulls. The rules of a ./config.yml that
was found without --config are previewed, but never applied.

Deleted images can be restored with "undelete" for a day, or as long as
storage.elliptics.keepdeleted says. Their space is freed in several steps after that.
Nothing is removed unless all groups can be read. If a single record is unreadable, the
data that depends on it stays, and the exit status is 1.

--now frees the space of everything deleted before its start, which cannot be undone.
Deleted images can then no longer be restored, pulls of them fail, and clients restart
uploads that have received nothing for 15 minutes. A push that relies on a layer of a
deleted image may have to be repeated. Images that a retention rule deleted remain
restorable for their full day, unless you add --include-expired.

An image whose tag was overwritten is not garbage. It stays until it is deleted, for
example by "rm --untagged" or by a retention rule.

If Distribution has stored the images through the storage driver, a run marks the
unused data, and deletes what an earlier run has marked at least 23 hours before, so run
it daily. Its registries keep serving pushes. The first run needs --yes, because a
registry with an older driver must not write to that storage. --now then only frees the
space of what has been deleted.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			if includeExpired && !now {
				return cli.Usagef("--include-expired has no effect without --now")
			}
			if now && distribution != (distributionFlags{}) {
				return cli.Usagef("--delete-untagged and --yes cannot be combined with --now; in Distribution's layout, --now only empties the trash")
			}
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			if err := settings.CheckRules(); err != nil {
				return cli.UsageError{Err: err}
			}
			for _, mistake := range slices.Concat(settings.Tolerated, settings.Warnings) {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(mistake))
			}
			if len(flags.UnappliedRetention) > 0 && dry {
				settings.Policy.Retention = flags.UnappliedRetention
			}
			if len(flags.UnappliedRetention) > 0 && !report.Quiet {
				cmd.PrintErrln("the registry applies the retention rules by itself; this command previews them with --dry-run, and applies them only with --config", local.ConfigFile)
			}
			if settings.Policy.TeamRetention && !report.Quiet {
				cmd.PrintErrln("only serve applies the retention rules of teams, so this command omits them")
			}
			keeper, err := newKeeper(settings.Config)
			if err != nil {
				return err
			}
			defer keeper.Close()
			err = local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
				if err := distribution.checkUnused(); err != nil {
					return err
				}
				var audit *access.Audit
				if !dry {
					if audit, err = local.OpenAudit(settings); err != nil {
						return err
					}
				}
				opt := gc.RunOptions{DryRun: dry, Now: now, IncludeExpired: includeExpired}
				return collectGarbage(cmd, s, store, keeper, opt, audit, &report)
			})
			switch {
			case !errors.Is(err, upgrade.ErrNeeded):
				return err
			case !now:
				return collectDistribution(cmd, settings, distribution, dry, &report)
			}
			purging := settings.Config.Storage.Maintenance.UploadPurging
			return local.WithStorage(cmd, settings, func(s *backend.Storage) error { return emptyDriverTrash(cmd, s, purging, dry, &report) })
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cli.DryRunVar(cmd.Flags(), &dry, "only list what would be removed")
	cmd.Flags().BoolVar(&now, "now", false, "free the space immediately; deleted images can no longer be restored")
	cmd.Flags().BoolVar(&includeExpired, "include-expired", false, "with --now, also destroy the images that retention rules deleted")
	distribution.add(cmd)
	return cmd
}

const remedyFullCollection = `to erase all deleted and expired images permanently, repeat "garbage-collect --now --include-expired"; ` +
	"if that removes nothing, remove unrelated files from the disk, or enlarge it"

func newKeeper(c *config.Config) (*follow.Keeper, error) {
	sources, err := options.Follow(c, slog.Default())
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return follow.NewKeeper(sources, slog.Default())
}

// collectGarbage runs a collection and reports its progress and result.
func collectGarbage(cmd *cobra.Command, s *backend.Storage, store *images.Store, keeper *follow.Keeper, run gc.RunOptions, audit *access.Audit, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	out := flags.Text(show.Stdout())
	report := CollectReport{DryRun: run.DryRun, Now: run.Now, Begun: time.Now().UTC(), Retention: []gc.Expired{}, Items: []collectItem{}}
	report.includesExpired = run.IncludeExpired
	opt := gc.CollectOptions{RunOptions: run, Compact: s.Compact}
	opt.Stage = func(name gc.Stage) { show.Update(cli.Stage{Name: string(name)}) }
	opt.Progress = func(done, all int) {
		show.Update(cli.Stage{Name: string(gc.StageReviews), Done: int64(done), Total: int64(all), Unit: "checks"})
	}
	var previewed []gc.Expired
	opt.Expired = func(e gc.Expired) {
		if run.DryRun {
			previewed = append(previewed, e)
		}
		if !flags.Quiet {
			printExpired(out, &e, run.DryRun)
		}
		if e.IsDeferred() {
			if len(report.Deferred) < maxExpired {
				report.Deferred = append(report.Deferred, e)
			}
			return
		}
		audit.Write(registry.ExpiredRecord(e))
		report.Expired++
		if report.Expired <= maxExpired {
			report.Retention = append(report.Retention, e)
		}
	}
	opt.Found = func(d gc.Decision) {
		item := collectItem{Done: d.Done, Kind: d.Kind, Name: d.Name, Bytes: d.Bytes}
		if !d.Until.IsZero() {
			until := d.Until.UTC().Truncate(time.Second)
			item.Until = &until
		}
		if len(report.Items) < maxItems {
			report.Items = append(report.Items, item)
		} else {
			report.LeftOut++
		}
		if !flags.Quiet {
			fmt.Fprintln(out, describeCollected(&item, run.DryRun))
		}
	}
	collector := gc.New(store, gc.Options{AwaitPulls: true, KeepsForSource: keeper.Keeps})
	r, err := collector.Collect(cmd.Context(), opt)
	finished := err == nil || errors.Is(err, records.ErrSkipped)
	if finished && run.DryRun {
		show.Update(cli.Stage{Name: "forecasting retention"})
		var forecastErr error
		report.RetentionBytes, forecastErr = collector.ForecastRetention(cmd.Context(), previewed, func(u gc.Upcoming) {
			report.Forecast.Add(u, maxExpired)
			if !flags.Quiet && !u.IsDeferred {
				fmt.Fprintf(out, "expires after %s: %s (rule %q)\n", u.From.Format(time.RFC3339), u.Name(), u.Rule)
			}
		})
		if forecastErr != nil && !errors.Is(forecastErr, records.ErrSkipped) {
			return fmt.Errorf("forecast of retention: %w", forecastErr)
		}
		err = cmp.Or(err, forecastErr)
	}
	if finished && r.Blobs > 0 && !run.DryRun {
		local.RecountEvicted(cmd.Context(), store)
	}
	show.End()
	report.Ended, report.Complete = time.Now().UTC(), err == nil
	report.Notes = r.Reviews
	report.Memberships = r.Links
	report.Blobs = r.Blobs
	report.Bytes = r.Bytes
	report.Manifests = r.Manifests
	report.Forgotten = r.Erased
	report.Uploads = r.Uploads
	report.Condemned = r.Condemned
	report.Young = r.Postponed
	report.RemovedManifests, report.UnfinishedPushes = r.RemovedManifests, r.Awaited
	report.Chunks = r.Chunks
	report.Waiting = r.Waiting
	report.First = r.First.UTC()
	report.Last = r.Last.UTC()
	report.Unfinished = append([]gc.UnfinishedUpload{}, r.Unfinished[:min(len(r.Unfinished), maxItems)]...)
	if !r.FreeBy.IsZero() {
		report.FreeBy = &r.FreeBy
	}
	if finished && !flags.Quiet {
		printCollection(flags.Text(cmd.OutOrStdout()), &report)
	}
	if finished && err != nil {
		err = cli.ProblemsError{Err: err}
	}
	if kv.IsNoSpace(err) {
		err = fmt.Errorf("the disk is too full to finish; %s: %w", remedyFullCollection, err)
	}
	return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
}

func printExpired(w io.Writer, e *gc.Expired, dry bool) {
	verb := "deleted"
	if e.IsDeferred() {
		verb = "expires after " + e.NotBefore.Format(time.RFC3339) + ":"
	} else if dry {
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

func printCollection(w io.Writer, r *CollectReport) {
	verb, expired := "removed", "deleted"
	if r.DryRun {
		verb, expired = "would remove", "would be deleted"
	}
	if r.Expired > 0 {
		fmt.Fprintf(w, "%s by retention rules: %d\n", expired, r.Expired)
	}
	if r.RetentionBytes > 0 {
		fmt.Fprintf(w, "these deletions would free up to %s after the restore period\n", cli.Size(r.RetentionBytes))
	}
	if r.Forecast.Count() > 0 {
		fmt.Fprintln(w, "later, retention", r.Forecast.Summary())
	}
	fmt.Fprintf(w, "%s %s, %s (%s), %s\n", verb, cli.Plural(r.RemovedManifests, "manifest"), cli.Plural(r.Blobs, "blob"), cli.Size(r.Bytes), cli.Plural(r.Uploads, "upload"))
	if r.Condemned+r.Young > 0 {
		fmt.Fprintf(w, "unreferenced, to be removed in a later run: %d; too recent, to be checked again: %d\n", r.Condemned, r.Young)
	}
	if r.Waiting > 0 {
		when := "at " + r.First.Format(time.RFC3339)
		if !r.Last.Equal(r.First) {
			when = "between " + r.First.Format(time.RFC3339) + " and " + r.Last.Format(time.RFC3339)
		}
		fmt.Fprintf(w, "%s will be checked %s\n", cli.Plural(r.Waiting, "recently changed object"), when)
	}
	if !r.DryRun {
		fmt.Fprintf(w, "removed %s of content deleted earlier\n", cli.Plural(r.Chunks, "chunk"))
	}
	if p := r.UnfinishedPushes; p.Bytes > 0 {
		fmt.Fprintf(w, "kept %s of unfinished pushes, which --now can remove after %s\n", cli.Size(p.Bytes), p.Until.Format(time.RFC3339))
	}
	local.PrintUnfinished(w, r.Unfinished)
	if r.FreeBy != nil && r.includesExpired {
		fmt.Fprintln(w, "some deleted images or unfinished pushes still take space: running images stay restorable, and what clients deleted during this run needs another run")
	} else if r.FreeBy != nil {
		flags := "--now"
		// Even after a run with --now, some deleted images can still take space. If retention rules
		// deleted them, freeing the space needs --include-expired. If they were deleted while this
		// run was in progress, it needs another run with --now.
		if r.Now {
			flags = "--now --include-expired, or only --now for images that clients deleted during this run"
		}
		fmt.Fprintf(w, "the space of deleted images and unfinished pushes will be free by %s; to free it immediately, use %s\n", r.FreeBy.Format(time.RFC3339), flags)
	}
}
