package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// CopyReport is the JSON output of "copy".
type CopyReport struct {
	Copied []ops.Copied `json:"copied"`
	Failed []FailedCopy `json:"failed"`
}

// FailedCopy is an image that was not copied.
type FailedCopy struct {
	Source string `json:"source"`
	Error  string `json:"error"`
}

// Copy returns the command "copy".
func Copy() *cobra.Command {
	registry := target.Registry{NeedsURL: true}
	var flags cli.ReportFlags
	var dry bool
	cmd := &cobra.Command{
		Use:     "copy URL SOURCE[:TAG|@DIGEST] DESTINATION[:TAG]",
		Aliases: []string{"cp"},
		Short:   "Copy an image or a repository within the registry",
		Long: `Copy an image with all its platforms, signatures, and other attachments to another
repository of the same registry. Digests stay the same, and no layer is transferred.
Without a tag or a digest, copy every tag of the repository SOURCE, oldest first.

A copy is your own pull and push, so the login needs pull in SOURCE and push in
DESTINATION. An image that a pull rule refuses is not copied. An existing tag moves, as
with a push. The tag is set last, so an interrupted copy can be repeated.` + cli.ExitHelp,
		Args: cobra.ExactArgs(2),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			source, destination, err := parseCopy(args[0], args[1])
			if err != nil {
				return err
			}
			if err := flags.Check(); err != nil {
				return err
			}
			return registry.Call(cmd.Context(), func(c *target.Connection) error {
				run := copyRun{
					commands: c.Commands(), request: ops.CopyRequest{Destination: destination.String(), DryRun: dry},
					report: CopyReport{Copied: []ops.Copied{}, Failed: []FailedCopy{}}, show: cli.StartProgress(cmd, flags.Quiet), out: io.Discard,
				}
				if !flags.Quiet {
					run.out = flags.Text(run.show.Stdout())
				}
				if target.NamesImage(source) {
					err = run.copyImage(cmd.Context(), source)
				} else {
					err = run.copyRepository(cmd.Context(), source)
				}
				run.show.End()
				return errors.Join(err, flags.Write(cmd.OutOrStdout(), run.report))
			})
		}),
	}
	registry.Attach(cmd)
	flags.AddFlags(cmd, "print only warnings and errors")
	cmd.Flags().BoolVarP(&dry, "dry-run", "d", false, "only list what would be copied, and which tags would move")
	return cmd
}

func parseCopy(from, to string) (source, destination images.ImageRef, err error) {
	if source, err = target.ParseReference(from); err != nil {
		return source, destination, err
	}
	destination, err = target.ParseReference(to)
	switch {
	case err != nil:
	case destination.Digest != "":
		err = cli.Usagef("%q: omit the digest, because a copy keeps that of its source", to)
	case !target.NamesImage(source) && destination.Tag != "":
		err = cli.Usagef("%q names a whole repository; give it a tag, or omit the tag of the destination", from)
	}
	return source, destination, err
}

// copyRun holds the state of the command "copy".
type copyRun struct {
	commands apiclient.Commands
	request  ops.CopyRequest // without a source
	report   CopyReport
	show     *cli.Progress
	out      io.Writer
}

// copyImage copies one image, and prints the result.
func (c *copyRun) copyImage(ctx context.Context, source images.ImageRef) error {
	request := c.request
	request.Source = source.String()
	copied, err := c.commands.Copy(ctx, request)
	if err != nil {
		c.report.Failed = append(c.report.Failed, FailedCopy{Source: request.Source, Error: err.Error()})
		return err
	}
	c.report.Copied = append(c.report.Copied, copied)
	name := images.Name(copied.Repository, copied.Tag, "")
	if copied.Tag == "" {
		name = images.Name(copied.Repository, "", copied.Digest)
	}
	verb, moved := "copied", "moved"
	if copied.DryRun {
		verb, moved = "would copy", "would move"
	}
	fmt.Fprintf(c.out, "%s %s (%s)\n", verb, name, copied.Contents())
	if copied.Previous != "" {
		fmt.Fprintf(c.out, "the tag %s from %s\n", moved, copied.Previous)
	}
	if copied.Published {
		fmt.Fprintln(c.out, "the destination is public, so pulls need no login")
	}
	if copied.Immutable {
		fmt.Fprintln(c.out, "a rule makes the tag immutable, so nobody can move or delete it")
	}
	for _, warning := range copied.Warnings() {
		fmt.Fprintf(cli.PrintableLines(c.show.Stderr()), "warning: %s: %s\n", name, warning)
	}
	return nil
}

// copyRepository copies the ordinary tags, oldest first, so that retention sees them in the same
// order. It continues after the failure of one image.
func (c *copyRun) copyRepository(ctx context.Context, source images.ImageRef) error {
	list, err := target.ListImages(ctx, c.commands, source)
	if err != nil {
		return err
	}
	tags := slices.DeleteFunc(list.Tags, func(t imageadmin.ListedTag) bool { return images.AttachedTo(t.Name) != "" })
	if len(tags) == 0 {
		return cli.ProblemsError{Err: fmt.Errorf("%s is not a repository with tags; copy one repository at a time", source)}
	}
	slices.SortStableFunc(tags, func(a, b imageadmin.ListedTag) int { return a.Set.Compare(b.Set) })
	var failed []string
	status := cli.StatusProblems
	for i, tag := range tags {
		c.show.Update(cli.Stage{Name: "copying", Done: int64(i), Total: int64(len(tags)), Unit: "tags"})
		source.Tag = tag.Name
		err := c.copyImage(ctx, source)
		switch {
		case err == nil:
			continue
		case apiclient.Status(err) == http.StatusServiceUnavailable:
			status = cli.StatusIncomplete
		case apiclient.Code(err) != apicode.Conflict && apiclient.Code(err) != apicode.NotFound:
			return err // The remaining tags would fail in the same way.
		}
		failed = append(failed, tag.Name)
		fmt.Fprintf(cli.PrintableLines(c.show.Stderr()), "cannot copy %s: %v\n", source, err)
	}
	if len(failed) > 0 {
		return cli.WithStatus(status, fmt.Errorf("%d of %s could not be copied: %s", len(failed), cli.Plural(len(tags), "tag"), strings.Join(failed, ", ")))
	}
	return nil
}
