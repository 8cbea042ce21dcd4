package imagecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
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
	var consent cli.Consent
	var wait time.Duration
	cmd := &cobra.Command{
		Use:     "copy URL SOURCE[:TAG|@DIGEST] DESTINATION[:TAG]",
		Aliases: []string{"cp"},
		Short:   "Copy an image or a repository within the registry",
		Long: `Copy an image with all its platforms, signatures, and other attachments to another
repository of the same registry. Digests stay the same, and no layer is transferred.
Without a tag or a digest, copy every tag of the repository SOURCE, oldest first.

A copy is your own pull and push, so the login needs pull in SOURCE and push in
DESTINATION. An image that a pull rule refuses is not copied. An existing tag moves, as
with a push. The tag is set last, so an interrupted copy can be repeated.

Retention counts copies as new pushes. The copy of a whole repository therefore needs
--yes if a rule with bytes covers DESTINATION. It also does if another rule deletes tags
in DESTINATION, and DESTINATION has tags that SOURCE lacks.

With --wait, the tag is set only once the pull rules of DESTINATION accept the copy, for
example after its scan. The tag stays unchanged if a rule refuses the copy (status 1), or
cannot decide in time (status 3). An image that gets the tag meanwhile keeps it (status 1).` + cli.ExitHelp,
		Args: cobra.ExactArgs(2),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			source, destination, err := parseCopy(args[0], args[1])
			if err != nil {
				return err
			}
			if err := flags.Check(); err != nil {
				return err
			}
			if wait < 0 {
				return cli.Usagef("--wait must not be negative")
			}
			request := ops.CopyRequest{Destination: destination.String(), DryRun: consent.IsDryRun(), IfAccepted: cmd.Flags().Changed("wait")}
			return registry.Call(cmd.Context(), func(c *target.Connection) error {
				run := copyRun{
					commands: c.Commands(), request: request, deadline: time.Now().Add(wait), noted: make(map[string]bool), mayDisplace: consent.Yes,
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
	consent.AttachForSomeCases(cmd, "copy a repository even if retention may then delete the destination's own tags")
	cmd.Flags().DurationVar(&wait, "wait", 0, "set the tag only once the destination's pull rules accept the copy, and wait up to this `duration` for them")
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
	deadline time.Time       // of --wait, for all images together
	noted    map[string]bool // the notes that were printed
	// mayDisplace allows a copy that could make retention delete the destination's own tags.
	mayDisplace bool
	report      CopyReport
	show        *cli.Progress
	out         io.Writer
}

// These bound the pause between two requests of --wait.
const (
	firstPause = 100 * time.Millisecond
	maxPause   = 2 * time.Second
)

var errNoVerdict = errors.New("check that a scanner covers the destination, and repeat the copy")

// await sends a request, and repeats it while the destination's verdict is open. Once it waits, it
// also outlasts a restart of the registry.
func (c *copyRun) await(ctx context.Context, source images.ImageRef) (ops.Copied, error) {
	request := c.request
	request.Source = source.String()
	copied, err := c.commands.Copy(ctx, request)
	if err != nil {
		return copied, err
	}
	if copied.Waiting == "" {
		return copied, nil
	}
	fmt.Fprintf(cli.PrintableLines(c.out), "waiting, because %s\n", copied.Waiting)
	source.Digest = copied.Digest // The source's tag may move meanwhile.
	request.Source = source.String()
	// A later release can be accepted first, and must not be rolled back.
	request.Replaces = string(cmp.Or(copied.Previous, copied.Digest))
	wasUnchanged := copied.Unchanged // Later requests find what the first one has written.
	for pause := firstPause; time.Now().Before(c.deadline); pause = min(2*pause, maxPause) {
		if err := sleep.For(ctx, min(pause, time.Until(c.deadline))); err != nil {
			return copied, err
		}
		copied, err = c.commands.Copy(ctx, request)
		status := apiclient.Status(err)
		isOutage := err != nil && (status == 0 || status >= http.StatusInternalServerError)
		if copied.Waiting == "" && !isOutage {
			copied.Unchanged = copied.Unchanged && wasUnchanged
			return copied, err
		}
	}
	if err != nil {
		return copied, err
	}
	return copied, fmt.Errorf("%s is unchanged, because %s; %w", images.Name(copied.Repository, copied.Tag, ""), copied.Waiting, errNoVerdict)
}

// copyImage copies one image, and prints the result.
func (c *copyRun) copyImage(ctx context.Context, source images.ImageRef) error {
	copied, err := c.await(ctx, source)
	if err != nil {
		c.report.Failed = append(c.report.Failed, FailedCopy{Source: source.String(), Error: err.Error()})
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
	if copied.Unchanged {
		verb = "already there:"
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
	if copied.DryRun && len(copied.PullRules) > 0 {
		advice := "; use --wait, so that the tag is set only once the copy is accepted"
		if c.request.IfAccepted {
			advice = ""
		}
		fmt.Fprintf(cli.PrintableLines(c.out), "the destination enforces %s%s\n", ops.DescribePullRules(copied.PullRules), advice)
	}
	if len(copied.Retention) > 0 {
		note := "the destination's tags expire under " + ops.DescribeRetention(copied.Retention) + ", and a copy counts as a new push"
		if !c.noted[note] {
			c.noted[note] = true
			fmt.Fprintln(cli.PrintableLines(c.out), note)
		}
	}
	warnings := copied.Warnings()
	for _, note := range copied.Notes {
		if !c.noted[note] {
			c.noted[note] = true
			warnings = append(warnings, note)
		}
	}
	for _, warning := range warnings {
		fmt.Fprintf(cli.PrintableLines(c.show.Stderr()), "warning: %s: %s\n", name, warning)
	}
	return nil
}

// copyRepository copies the tags in the order of their last pushes, so that retention ranks them
// alike. Attached tags travel with their image. It continues after the failure of one image.
func (c *copyRun) copyRepository(ctx context.Context, source images.ImageRef) error {
	list, err := target.ListImages(ctx, c.commands, source)
	if err != nil {
		return err
	}
	tags := slices.DeleteFunc(list.Tags, travelsWithImage)
	if len(tags) == 0 {
		return cli.ProblemsError{Err: fmt.Errorf("%s is not a repository with tags; copy one repository at a time", source)}
	}
	slices.SortStableFunc(tags, func(a, b imageadmin.ListedTag) int {
		return cmp.Or(a.Pushed, a.Set).Compare(cmp.Or(b.Pushed, b.Set))
	})
	if err := c.checkRetention(ctx, source, tags); err != nil {
		return err
	}
	var failed []string
	status := cli.StatusProblems
	for i, tag := range tags {
		c.show.Update(cli.Stage{Name: "copying", Done: int64(i), Total: int64(len(tags)), Unit: "tags"})
		source.Tag = tag.Name
		err := c.copyImage(ctx, source)
		switch {
		case err == nil:
			continue
		case apiclient.Status(err) == http.StatusServiceUnavailable, errors.Is(err, errNoVerdict):
			status = cli.StatusIncomplete
		case !concernsOneImage(err):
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

func travelsWithImage(t imageadmin.ListedTag) bool {
	return images.AttachedTo(t.Name) != "" && !t.OnlyName
}

func concernsOneImage(err error) bool {
	return apiclient.Code(err) == apicode.Conflict || apiclient.Code(err) == apicode.NotFound
}

// checkRetention refuses to copy a repository's tags if they could make retention delete other
// images. A dry run only warns.
func (c *copyRun) checkRetention(ctx context.Context, source images.ImageRef, tags []imageadmin.ListedTag) error {
	if c.mayDisplace {
		return nil
	}
	danger, err := c.retentionDanger(ctx, source, tags)
	if err != nil {
		return err
	}
	if danger == "" {
		return nil
	}
	if c.request.DryRun {
		fmt.Fprintf(cli.PrintableLines(c.show.Stderr()), "warning: %s; the copy needs --yes\n", danger)
		return nil
	}
	return cli.Usagef("nothing was copied, because %s; change the rule, or accept the loss with --yes", danger)
}

// retentionDanger says what retention may delete because of the copies, or returns "".
func (c *copyRun) retentionDanger(ctx context.Context, source images.ImageRef, tags []imageadmin.ListedTag) (string, error) {
	preview, err := c.previewFirst(ctx, source, tags)
	if err != nil {
		return "", err
	}
	const cause = "the copies count as new pushes, so "
	if len(preview.Budgets) > 0 {
		return cause + ops.DescribeRetention(preview.Budgets) + " may delete other images to stay within its bytes, also in other repositories", nil
	}
	if len(preview.Retention) == 0 {
		return "", nil
	}
	own, err := c.tagsOfDestination(ctx, tags)
	if len(own) == 0 {
		return "", err
	}
	return fmt.Sprintf(cause+"%s may delete these tags of %s: %s", ops.DescribeRetention(preview.Retention), c.request.Destination, cli.FirstFew(own)), nil
}

// tagsOfDestination returns the destination's tags, except for the given ones.
func (c *copyRun) tagsOfDestination(ctx context.Context, except []imageadmin.ListedTag) (names []string, err error) {
	list, err := target.ListImages(ctx, c.commands, images.ImageRef{Repository: c.request.Destination})
	if apiclient.Code(err) == apicode.NotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	isExcepted := make(map[string]bool)
	for _, tag := range except {
		isExcepted[tag.Name] = true
	}
	for _, tag := range list.Tags {
		if !isExcepted[tag.Name] && !travelsWithImage(tag) {
			names = append(names, tag.Name)
		}
	}
	return names, nil
}

// previewFirst previews the first tag that can be copied, which names the rules.
func (c *copyRun) previewFirst(ctx context.Context, source images.ImageRef, tags []imageadmin.ListedTag) (ops.Copied, error) {
	var unavailable error // Such a tag may become ready during the copy, which then needs the rules.
	for _, tag := range tags {
		source.Tag = tag.Name
		preview, err := c.commands.Copy(ctx, ops.CopyRequest{Source: source.String(), Destination: c.request.Destination, DryRun: true})
		if apiclient.Status(err) == http.StatusServiceUnavailable {
			unavailable = err
		} else if !concernsOneImage(err) {
			return preview, err
		}
	}
	return ops.Copied{}, unavailable
}
