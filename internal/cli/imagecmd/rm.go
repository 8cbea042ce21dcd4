package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

type rmFlags struct {
	target                   target.Registry
	report                   cli.ReportFlags
	dry, untagged, free, yes bool
	digestTagged             bool
}

// Rm returns the command "rm".
func Rm() *cobra.Command {
	var f rmFlags
	cmd := &cobra.Command{
		Use:     "rm [URL] REPOSITORY[:TAG|@DIGEST]...",
		Aliases: []string{"delete", "remove", "rmi"},
		Short:   "Remove images",
		Long: `Remove images. REPOSITORY:TAG removes the tag, and also the image unless another tag or
an index uses it. REPOSITORY@DIGEST removes the image and all of its tags. If one image
cannot be removed, the rest still are. If an environment reports one of them as running,
nothing is removed without --yes.

"undelete" restores the image for a day, or as long as storage.elliptics.keepdeleted
says. After that, layers that no other image uses are removed. Tags that a policy makes
immutable cannot be removed.

REPOSITORY --untagged removes the images that "ls --untagged" lists, which breaks
deployments that pin them by digest. Even with --yes, it keeps running images, and those
that were pushed without a tag in the last 70 minutes. "undelete REPOSITORY --untagged"
undoes it.

Deleted images count towards a quota while they can be restored. --free makes all
deletions in the repository permanent, including earlier ones and those of other users.
That cannot be undone, so the command needs --yes. On a terminal, it asks instead.
It frees nothing if a removal fails. REPOSITORY --free removes no further images.

To remove a whole repository, use "repository rm". To remove a secret permanently, use
"purge". A mirrored image returns with its next pull: to keep it out, use "mirror block".
Registries can run meanwhile.` + target.URLHelp + cli.ExitHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(f.run),
	}
	f.target.Attach(cmd)
	f.report.AddFlags(cmd, "print nothing")
	cli.DryRunVar(cmd.Flags(), &f.dry, "only list what would be removed")
	cmd.Flags().BoolVar(&f.untagged, "untagged", false, "remove the untagged images of each REPOSITORY")
	cmd.Flags().BoolVar(&f.digestTagged, "digest-tagged", false, "with --untagged, also remove the images that have lost all tags but sha256-HEX")
	cmd.Flags().BoolVar(&f.free, "free", false, "then make all deletions in these repositories permanent, to free their quota")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "also remove running images, and do not ask before --free")
	return cmd
}

func (f *rmFlags) run(cmd *cobra.Command, args []string) error {
	wanted, err := f.parse(args)
	if err != nil {
		return err
	}
	return f.target.Run(cmd, func(operator target.ImageOperator) error {
		if err := f.refuseBareAddress(cmd.Context(), operator, wanted); err != nil {
			return err
		}
		names, err := resolveAll(cmd.Context(), operator, wanted)
		if err != nil {
			return err
		}
		r := &rmRun{rmFlags: f, cmd: cmd, operator: operator, names: names, text: unlessQuiet(cmd, &f.report)}
		err = r.remove(wanted)
		return errors.Join(local.ExplainFull(err), f.report.Write(cmd.OutOrStdout(), r.reports...))
	})
}

func (f *rmFlags) parse(args []string) (wanted []images.ImageRef, err error) {
	for _, arg := range args {
		image, err := target.ParseReference(arg)
		switch {
		case err != nil:
			return nil, err
		case f.untagged && target.NamesImage(image):
			return nil, cli.Usagef("--untagged needs a REPOSITORY without a tag or digest")
		case !f.untagged && !f.free && !target.NamesImage(image):
			return nil, f.explainMissingTag(arg)
		}
		wanted = append(wanted, image)
	}
	return wanted, f.report.Check()
}

func (f *rmFlags) explainMissingTag(repository string) error {
	err := cli.Usagef("%q names no image; expected REPOSITORY:TAG or REPOSITORY@DIGEST", repository)
	if target.BareAddress.MatchString(repository) {
		return err
	}
	dryRun := target.GivenFlags(f.target.Cmd, func(name string) bool { return name == "dry-run" })
	return fmt.Errorf("%w; to remove the entire repository: %s", err, f.target.Suggest("repository rm", append(dryRun, repository)...))
}

// refuseBareAddress keeps "rm HOST:PORT IMAGE" from removing IMAGE from the local registry.
func (f *rmFlags) refuseBareAddress(ctx context.Context, operator target.ImageOperator, wanted []images.ImageRef) error {
	if f.target.URL != "" || len(wanted) == 1 || !target.BareAddress.MatchString(wanted[0].String()) {
		return nil
	}
	first := images.ImageRef{Repository: wanted[0].Repository}
	page, err := operator.List(ctx, first, "")
	isOnlyPrefix := err == nil && page.Repository == ""
	if isOnlyPrefix || errors.Is(err, images.ErrNameUnknown) {
		return fmt.Errorf("%s: %w, so nothing was removed", first, images.ErrNameUnknown)
	}
	return err
}

// resolveAll replaces the repositories in wanted with their stored names, and returns each once.
func resolveAll(ctx context.Context, operator target.ImageOperator, wanted []images.ImageRef) (names []imageadmin.ResolvedName, err error) {
	resolved := make(map[string]string)
	for i, image := range wanted {
		if resolved[image.Repository] == "" {
			name, err := operator.Resolve(ctx, image.Repository)
			if err != nil {
				return nil, err
			}
			resolved[image.Repository] = name.Repository
			names = append(names, name)
		}
		wanted[i].Repository = resolved[image.Repository]
	}
	return names, nil
}

// rmRun holds the state of a running "rm".
type rmRun struct {
	*rmFlags
	cmd      *cobra.Command
	operator target.ImageOperator
	names    []imageadmin.ResolvedName
	text     io.Writer
	reports  []any
}

func (r *rmRun) remove(wanted []images.ImageRef) error {
	if r.free {
		if err := r.confirmFree(); err != nil {
			return err
		}
	}
	var err error
	if r.untagged {
		err = r.eachRepository(r.removeUntagged)
	} else {
		err = r.removeImages(slices.DeleteFunc(wanted, func(image images.ImageRef) bool { return !target.NamesImage(image) }))
	}
	if err != nil {
		return err
	}
	if !r.free {
		return nil
	}
	return r.eachRepository(r.freeQuota)
}

func (r *rmRun) eachRepository(f func(repository string) error) error {
	for _, name := range r.names {
		if err := f(name.Repository); err != nil {
			return err
		}
	}
	return nil
}

func (r *rmRun) removeImages(wanted []images.ImageRef) error {
	if len(wanted) == 0 {
		return nil
	}
	result, err := r.operator.Remove(r.cmd.Context(), wanted, imageadmin.RemoveOptions{DryRun: r.dry, Yes: r.yes})
	for _, report := range result.Images {
		r.reports = append(r.reports, report)
		if len(wanted) > 1 {
			fmt.Fprintf(r.text, "%s:\n", report.Reference)
		}
		if report.Complete {
			r.printRemoval(report)
			cli.WarnOfEnvironments(r.cmd, report.Reference, report.Running, nil)
		}
	}
	if result.RunningUnknown {
		r.cmd.PrintErrln(runningUnknownWarning)
	}
	if result.NeedsYes {
		return askForYes(r.cmd, r.dry, err)
	}
	return err
}

// askForYes ends a removal that needs --yes. err is its outcome, which is the refusal unless the
// removal was a dry run.
func askForYes(cmd *cobra.Command, dry bool, err error) error {
	if dry {
		cmd.PrintErrln("warning: an image may be running, so the removal needs --yes")
		return err
	}
	return cli.Usagef("%v, so nothing was removed; to remove it anyway, add --yes", err)
}

const runningUnknownWarning = `warning: cannot check whether the removed images run; see "status"`

func (r *rmRun) printRemoval(report imageadmin.ImageRemoval) {
	verb, stays := "removed", "stays"
	if report.DryRun {
		verb, stays = "would remove", "would stay"
	}
	for _, tag := range report.Tags {
		fmt.Fprintf(r.text, "%s tag %s\n", verb, tag)
	}
	image, _ := imageadmin.ParseReference(report.Reference) // It comes from a valid argument.
	// Without the digest, a repeated undo would move the tag to an older image.
	restorable := images.ImageRef{Repository: image.Repository, Tag: image.Tag, Digest: report.Digest}
	if report.Removed {
		restorable.Tag = ""
		fmt.Fprintf(r.text, "%s image %s\n", verb, report.Digest)
	} else {
		user := report.NeededBy
		if digest.Digest(user).Validate() != nil {
			user = "tag " + user
		}
		fmt.Fprintf(r.text, "image %s %s: %s uses it\n", report.Digest, stays, user)
	}
	if report.Until != nil && !report.DryRun && !r.free {
		fmt.Fprintf(r.text, "to restore it until %s: %s\n", report.Until.Format(time.RFC3339), r.target.Suggest("undelete", restorable.String()))
	}
	if slices.ContainsFunc(r.names, func(n imageadmin.ResolvedName) bool { return n.Mirrored && n.Repository == image.Repository }) {
		fmt.Fprintln(r.text, "it is mirrored, so the next pull fetches it again; to keep it out:", r.target.Suggest("mirror block", image.String()))
	}
}

// unlessQuiet returns the writer for the text of a command whose --quiet prints nothing.
func unlessQuiet(cmd *cobra.Command, flags *cli.ReportFlags) io.Writer {
	if flags.Quiet {
		return io.Discard
	}
	return flags.Text(cmd.OutOrStdout())
}
