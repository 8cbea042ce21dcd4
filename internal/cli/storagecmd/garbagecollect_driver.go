package storagecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driveruploads"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// emptyDriverTrash is "garbage-collect --now" for Distribution's layout. It never marks or sweeps.
func emptyDriverTrash(cmd *cobra.Command, s *backend.Storage, purging config.UploadPurging, dry bool, flags *cli.ReportFlags) (err error) {
	if err := distgc.CheckAllListed(cmd.Context(), s.Store()); err != nil {
		return err
	}
	report := CollectReport{DryRun: dry, Now: true, Begun: time.Now().UTC(), Retention: []gc.Expired{}, Items: []collectItem{}, Unfinished: []gc.UnfinishedUpload{}}
	empty := func(records *store.Records) (err error) {
		report.Chunks, err = emptyTrashNow(cmd.Context(), records)
		if err != nil && !errors.Is(err, store.ErrSkipped) {
			return err
		}
		return errors.Join(err, addKeptUploads(cmd.Context(), records, purging, &report))
	}
	if dry {
		err = s.Store().WithScratch(empty)
	} else {
		err = empty(s.Store())
	}
	report.Ended = time.Now().UTC()
	report.Complete = err == nil
	finished := err == nil || errors.Is(err, store.ErrSkipped)
	if finished && !flags.Quiet {
		printEmptied(flags.Text(cmd.OutOrStdout()), s, &report)
	}
	if finished && err != nil {
		err = cli.ProblemsError{Err: err}
	}
	return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
}

func emptyTrashNow(ctx context.Context, records *store.Records) (chunks int, err error) {
	var skips store.Skips
	due, err := records.EmptyTrash(ctx)
	if skips.Tolerate(err) != nil {
		return due.Chunks, err
	}
	rest, err := records.EmptyTrashNow(ctx, distpath.IsUpload)
	if skips.Tolerate(err) == nil {
		err = skips.Err()
	}
	return due.Chunks + rest.Chunks, err
}

// addKeptUploads adds the uploads that emptyTrashNow has not removed to the report.
func addKeptUploads(ctx context.Context, records *store.Records, purging config.UploadPurging, r *CollectReport) error {
	uploads, err := driveruploads.Kept(ctx, records, cmp.Or(purging.Age, driveruploads.DefaultPurgeAge))
	for _, u := range uploads[:min(len(uploads), maxItems)] {
		r.Unfinished = append(r.Unfinished, gc.UnfinishedUpload(u))
	}
	return err
}

func printEmptied(w io.Writer, s *backend.Storage, r *CollectReport) {
	verb := "removed"
	if r.DryRun {
		verb = "would remove"
	}
	fmt.Fprintf(w, "%s %s of content that Distribution has deleted\n", verb, cli.Plural(r.Chunks, "chunk"))
	local.PrintUnfinished(w, r.Unfinished)
	if r.DryRun || s.Parameters.Embedded != "" {
		return
	}
	fmt.Fprintln(w, "the disk space returns after a defragmentation of each backend:")
	for _, node := range s.Nodes() {
		for _, b := range node.Backends {
			if slices.Contains(s.Store().Groups().IDs, b.Group) {
				fmt.Fprintf(w, "  elliptics-registry elliptics backends defrag --remote %[1]s %[1]s %d\n", node.Address, b.Backend)
			}
		}
	}
}
