package imagecmd

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Undelete returns the command "undelete".
func Undelete() *cobra.Command {
	var registry target.Registry
	var report cli.ReportFlags
	var dry, onlyUntagged bool
	var cleanup string
	cmd := &cobra.Command{
		Use:   "undelete [URL] REPOSITORY[:TAG|@DIGEST]",
		Short: "Restore deleted or overwritten images",
		Long: `Restore images that were deleted, or overwritten by a push to their tag. A deleted
image can be restored until storage.elliptics.keepdeleted has passed, which is one day by
default. An overwritten image stays until it is deleted.

  - REPOSITORY@DIGEST restores a deleted image or index, with its platforms, its
    signatures and other referrers, and those of its tags that were not set again.
  - REPOSITORY:TAG restores a deleted tag. If the tag exists, it moves back to its
    previous image, and the current image stays in the repository.
  - REPOSITORY:TAG@DIGEST points a tag to an earlier image that "history" lists.
  - REPOSITORY restores the images that "repository rm" has removed, or with --untagged,
    those of the latest "rm --untagged" that are still deleted.

Registries can keep running, and the command is safe to repeat. If an undelete or a
push of the same image has already brought the tag back, REPOSITORY:TAG changes nothing,
and prints the form with a digest.` + target.URLHelp + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			want, err := target.ParseReference(args[0])
			if err != nil {
				return err
			}
			if onlyUntagged && target.NamesImage(want) {
				return cli.Usagef("--untagged needs a REPOSITORY without a tag or digest")
			}
			if cleanup != "" && !onlyUntagged {
				return cli.Usagef("--cleanup needs --untagged")
			}
			if err := report.Check(); err != nil {
				return err
			}
			return registry.RunOn(cmd, &want, func(operator target.ImageOperator) error {
				if onlyUntagged {
					return restoreUntagged(cmd, operator, want.Repository, cleanup, dry, &report)
				}
				return undelete(cmd, operator, want, dry, &report)
			})
		}),
	}
	registry.Attach(cmd)
	report.AddFlags(cmd, "print nothing")
	cli.DryRunVar(cmd.Flags(), &dry, "only list what would be restored, and how long that is possible")
	cmd.Flags().BoolVar(&onlyUntagged, "untagged", false, "undo the latest removal of the repository's untagged images")
	cmd.Flags().StringVar(&cleanup, "cleanup", "", "with --untagged, undo only the removal with this `ID`, which \"rm --untagged\" prints")
	return cmd
}

func undelete(cmd *cobra.Command, operator target.ImageOperator, want images.ImageRef, dry bool, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	show.Update(cli.Stage{Name: "restoring"})
	report, err := operator.Undelete(cmd.Context(), want, dry)
	show.End()
	if report == nil {
		return err
	}
	printUndeleted(unlessQuiet(cmd, flags), report, err)
	if len(report.MayExpire) > 0 && !flags.Quiet {
		cli.PrintWarning(cmd, "retention may delete these tags again, because a rule matches them: "+cli.FirstFew(report.MayExpire)+
			"; to keep an image, change the rule, or add a tag that it does not match")
	}
	if err == nil && len(report.Blocked) > 0 {
		err = cli.ProblemsError{Err: fmt.Errorf(`skipped %s; "block list" shows the blocks`, cli.Plural(len(report.Blocked), "blocked manifest"))}
	}
	return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
}

func printUndeleted(w io.Writer, r *imageadmin.Restoration, err error) {
	verb, moved := "restored", "moved"
	if r.DryRun {
		verb, moved = "would restore", "would move"
	}
	for _, d := range r.Manifests {
		fmt.Fprintf(w, "%s manifest %s\n", verb, d)
	}
	for _, tag := range r.Tags {
		fmt.Fprintf(w, "%s tag %s\n", verb, tag)
	}
	for _, d := range r.Blocked {
		fmt.Fprintf(w, "skipped manifest %s, because it is blocked\n", d)
	}
	if r.Previous != "" {
		fmt.Fprintf(w, "the tag was not deleted, so it %s back from %s\n", moved, r.Previous)
	}
	if r.Digest != "" && !r.DryRun {
		fmt.Fprintf(w, "the tag now points to %s\n", r.Digest)
	}
	switch {
	case r.Until == nil || err != nil:
	case r.DryRun:
		fmt.Fprintf(w, "possible until %s\n", r.Until.Format(time.RFC3339))
	default:
		fmt.Fprintf(w, "it would have been removed after %s\n", r.Until.Format(time.RFC3339))
	}
}
