package blockcmd

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

func addCommand() *cobra.Command {
	var t registry
	var request blockadmin.Request
	var consent cli.Consent
	cmd := &cobra.Command{
		Use:   "add [URL] IMAGE",
		Short: "Refuse an image and its copies in every repository",
		Long: `Refuse an image, its platforms, and their copies in every repository, to every client.
IMAGE is a digest, an image ID, REPOSITORY:TAG, or REPOSITORY@DIGEST. Within ten seconds,
pulls, pushes, copies, and undeletes fail with the reason, also for a converted or relabeled
copy that arrives later. Followers refuse the image from their next poll on. Nothing is
deleted, containers keep running, and you can push another image under the same tag. To undo
the block, run "block rm".

The command first prints what it will block. It needs --yes if one of these images runs, if
another index shares a platform, if the block ends a delay, or if it cannot tell whether an
image is related. It exits with status 1 if the block is incomplete, and says why.` + target.AdminURLHelp + cli.ExitHelp,
		Example: `  elliptics-registry block add https://registry.example.com shop/app:1.4 --built-on --reason "malicious build, see INC-17"`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			request.Image = args[0]
			request.Yes = consent.Yes
			if err := checkName(request.Image); err != nil {
				return err
			}
			needsReason := !consent.IsDryRun() || request.Reason != ""
			if err := blockadmin.CheckReason(request.Reason); err != nil && needsReason {
				return cli.Usagef("--reason: %w", err)
			}
			return t.run(cmd, func(o operator) error { return t.add(cmd, o, request, consent.IsDryRun()) })
		}),
	}
	t.addFlags(cmd, "print the blocked images in JSON")
	consent.AttachForSomeCases(cmd, "block the images despite the warnings that need consent")
	cmd.Flags().StringVar(&request.Reason, "reason", "", "`text` that every refused client will see (required)")
	cmd.Flags().BoolVar(&request.BuiltOn, "built-on", false, "also block the images that are built on it, now or later")
	return cmd
}

func (t *registry) add(cmd *cobra.Command, o operator, request blockadmin.Request, isDryRun bool) error {
	show := cli.StartProgress(cmd, false)
	show.Update(cli.Stage{Name: "searching"})
	plan, err := o.Plan(cmd.Context(), request.Image, request.BuiltOn)
	show.End()
	if err != nil {
		return err
	}
	text := t.text(cmd)
	printPlan(text, plan)
	t.warn(cmd, plan.Concerns)
	t.warn(cmd, plan.Warnings)
	switch {
	case isDryRun:
		return errors.Join(t.writeJSON(cmd, plan), problemsOf(plan))
	case len(plan.Concerns) > 0 && !request.Yes:
		return errors.Join(t.writeJSON(cmd, plan), cli.Usagef("nothing was blocked; to block these images despite the warnings, add --yes"))
	}
	request.Image = plan.Reference() // The tag may have moved since.
	done, err := o.Add(cmd.Context(), request)
	if err != nil {
		return err
	}
	for _, e := range done.Blocked {
		fmt.Fprintln(text, "blocked", e)
	}
	fmt.Fprintf(text, "within ten seconds, clients get status 403 and see the reason %q\n", request.Reason)
	undo := []string{string(done.Digest)}
	if request.BuiltOn {
		undo = append(undo, "--built-on")
	}
	fmt.Fprintln(text, "to lift the block:", t.Suggest("block rm", undo...))
	return errors.Join(t.writeJSON(cmd, done), problemsOf(done))
}

func printPlan(w io.Writer, plan *blockadmin.Plan) {
	fmt.Fprintf(w, "the block of %s covers %s\n", plan.Digest, cli.Plural(len(plan.Images)+plan.Hidden, "stored image"))
	for _, image := range plan.Images {
		var facts []string
		if len(image.Tags) > 0 {
			facts = append(facts, "tagged "+cli.FirstFew(image.Tags))
		}
		if image.BuiltOn {
			facts = append(facts, "built on it")
		}
		if image.Deleted {
			facts = append(facts, "deleted")
		}
		fmt.Fprintln(w, strings.TrimRight("  "+image.Repository+"@"+cli.ShortDigest(image.Digest)+"  "+strings.Join(facts, "; "), " "))
	}
	if plan.Hidden > 0 {
		fmt.Fprintf(w, "  %d in repositories that you may not pull\n", plan.Hidden)
	}
}

func problemsOf(plan *blockadmin.Plan) error {
	if len(plan.Problems) == 0 {
		return nil
	}
	return cli.ProblemsError{Err: errors.New(strings.Join(plan.Problems, "; "))}
}
