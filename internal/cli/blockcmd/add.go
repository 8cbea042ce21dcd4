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
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

func addCommand() *cobra.Command {
	var t registry
	var request blockadmin.Request
	var consent cli.Consent
	var file string
	cmd := &cobra.Command{
		Use:   "add [URL] IMAGE",
		Short: "Refuse an image and its copies in every repository",
		Long: `Refuse an image, its platforms, and their copies in every repository, to every client.
IMAGE is a digest, an image ID, REPOSITORY:TAG, or REPOSITORY@DIGEST. Within ten seconds,
pulls, pushes, copies, and undeletes fail with the reason, also for a converted or relabeled
copy that arrives later. Followers refuse the image from their next poll on. Nothing is
deleted, containers keep running, and you can push another image under the same tag. To undo
the block, run "block rm".

To stop a leaked secret, give the digest of a layer, or on the server, name an image and its
file with --file. The command then finds the layers with that content in the image's
repository. It refuses these layers, and every image that has one, in all repositories.

The command first prints what it will block. It needs --yes for layers, if one of the images
runs, if another index shares a platform, if the block ends a delay, or if it cannot tell
whether an image is related. It exits with status 1 if the block is incomplete, and says why.` + target.AdminURLHelp + cli.ExitHelp,
		Example: `  elliptics-registry block add https://registry.example.com shop/app:1.4 --built-on --reason "malicious build, see INC-17"
  elliptics-registry block add shop/app:1.4 --file /app/.env --reason INC-18 --yes`,
		Args: cobra.ExactArgs(1),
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
			switch {
			case !cmd.Flags().Changed("file"):
				return t.run(cmd, func(o operator) error { return t.addImage(cmd, o, request, consent.IsDryRun()) })
			case t.URL != "":
				return cli.Usagef("--file reads the layers, so it works only on the server; leave out the URL, or give the digest of a layer")
			}
			return t.runLocally(cmd, func(o blockadmin.Operator, settings *config.Settings) error {
				search := blockadmin.FileRequest{Image: request.Image, Path: file}
				if settings.Config.Bucket.URL != "" {
					search.BucketHistory = options.BucketHistory(settings.Config)
				}
				return t.addFile(cmd, o, search, request, consent.IsDryRun())
			})
		}),
	}
	t.addFlags(cmd, "print the blocked images in JSON")
	consent.AttachForSomeCases(cmd, "block the images despite the warnings that need consent")
	cmd.Flags().StringVar(&request.Reason, "reason", "", "`text` that every refused client will see (required)")
	cmd.Flags().BoolVar(&request.BuiltOn, "built-on", false, "also block the images that are built on it, now or later")
	cmd.Flags().StringVar(&file, "file", "", "block the layers that have the content of the image's file at this `path`")
	return cmd
}

func (t *registry) addImage(cmd *cobra.Command, o operator, request blockadmin.Request, isDryRun bool) error {
	show := cli.StartProgress(cmd, false)
	show.Update(cli.Stage{Name: "searching"})
	plan, err := o.Plan(cmd.Context(), request.Image, request.BuiltOn)
	show.End()
	if err != nil {
		return err
	}
	request.Image = plan.Reference() // The tag may have moved since.
	return t.add(cmd, plan, request, isDryRun, func() (*blockadmin.Plan, error) { return o.Add(cmd.Context(), request) })
}

func (t *registry) addFile(cmd *cobra.Command, o blockadmin.Operator, search blockadmin.FileRequest, request blockadmin.Request, isDryRun bool) error {
	var progress blockadmin.Progress
	show := cli.StartProgress(cmd, false)
	show.Follow(func() cli.Stage {
		return cli.Stage{Name: "reading layers", Done: progress.Done.Load(), Total: progress.Total.Load(), Unit: cli.UnitBytes}
	})
	plan, err := o.PlanFile(cmd.Context(), search, &progress)
	show.End()
	if err != nil {
		return err
	}
	return t.add(cmd, plan, request, isDryRun, func() (*blockadmin.Plan, error) { return o.Apply(cmd.Context(), plan, request.Reason, request.Yes) })
}

// add prints a plan, and calls block unless that needs consent.
func (t *registry) add(cmd *cobra.Command, plan *blockadmin.Plan, request blockadmin.Request, isDryRun bool, block func() (*blockadmin.Plan, error)) error {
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
	done, err := block()
	if err != nil {
		return err
	}
	for _, e := range done.Blocked {
		fmt.Fprintln(text, "blocked", e)
	}
	fmt.Fprintf(text, "within ten seconds, clients get status 403 and see the reason %q\n", request.Reason)
	undo := []string{string(done.Digest)}
	if done.BuiltOn {
		undo = append(undo, "--built-on")
	}
	fmt.Fprintln(text, "to lift the block:", t.Suggest("block rm", undo...))
	if len(done.Layers) > 0 {
		fmt.Fprintln(text, "to erase the layers and their images, preview this on the server: elliptics-registry purge --blocked", done.Digest)
	}
	return errors.Join(t.writeJSON(cmd, done), problemsOf(done))
}

func printPlan(w io.Writer, plan *blockadmin.Plan) {
	if len(plan.Layers) > 0 {
		fmt.Fprintf(w, "the block refuses %s\n", cli.Plural(len(plan.Layers), "layer"))
	}
	for _, layer := range plan.Layers {
		fmt.Fprintln(w, strings.TrimRight("  "+string(layer.Digest)+"  "+cli.Printable(strings.Join(layer.Paths, ", ")), " "))
	}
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
