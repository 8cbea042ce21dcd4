package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// imageRemovalReport is what "rm" reports in JSON for each image.
type imageRemovalReport struct {
	DryRun    bool          `json:"dry_run"`
	Reference string        `json:"reference"`
	Complete  bool          `json:"complete"`
	Digest    digest.Digest `json:"digest"`              // the image's digest
	Removed   bool          `json:"removed"`             // whether the image itself was removed, not just a tag
	NeededBy  string        `json:"needed_by,omitempty"` // the tag or index that still uses the image
	Tags      []string      `json:"tags"`                // removed tags
	Until     *time.Time    `json:"until,omitempty"`     // the deadline for restoring the image
	Running   []string      `json:"running,omitempty"`   // environments, such as Kubernetes clusters, that still run the removed tag or image
}

func rmCommand() *cobra.Command {
	var flags settingsFlags
	var report cli.ReportFlags
	var dry bool
	cmd := &cobra.Command{
		Use:     "rm REPOSITORY:TAG|REPOSITORY@DIGEST...",
		Aliases: []string{"delete", "remove", "rmi"},
		Short:   "Remove images",
		Long: `Remove images. REPOSITORY:TAG removes the tag, and also the image unless another tag or
an index uses it. REPOSITORY@DIGEST removes the image and all of its tags. If one image
cannot be removed, the rest still are.

"undelete" restores the image for a day, or as long as storage.elliptics.keepdeleted
says. After that, layers that no other image uses are removed. Tags that a policy makes
immutable cannot be removed.

To remove a whole repository, use "repository rm". To remove a secret permanently, use
"purge". A mirrored image returns with its next pull: to keep it out, use "mirror block".
Registries can run meanwhile.` + cli.ExitHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			wanted := make([]images.ImageRef, len(args))
			for i, arg := range args {
				var err error
				if wanted[i], err = parseReference(arg); err != nil {
					return err
				}
				if wanted[i].Tag == "" && wanted[i].Digest == "" {
					return cli.Usagef("%q names no image; expected REPOSITORY:TAG or REPOSITORY@DIGEST; to remove the entire repository, use repository rm %s", arg, arg)
				}
			}
			settings, err := flags.loadFor(&report)
			if err != nil {
				return err
			}
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				return withDryRun(store, dry, func(store *images.Store) error { return removeImages(cmd, settings, store, wanted, dry, &report) })
			})
		}),
	}
	flags.addWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().BoolVarP(&dry, "dry-run", "d", false, "only list what would be removed")
	return cmd
}

// withDryRun calls f with the store. If dry is true, f instead gets a view of the store that
// discards all changes.
func withDryRun(store *images.Store, dry bool, f func(*images.Store) error) error {
	if dry {
		return store.WithScratch(f)
	}
	return f(store)
}

// removeImages removes several images. It continues after an error that concerns only one image,
// such as an unknown or immutable tag (a cli.ProblemsError). It stops at any other error, such as
// unreachable storage, because that would affect the remaining images too.
func removeImages(cmd *cobra.Command, settings *config.Settings, store *images.Store, wanted []images.ImageRef, dry bool, flags *cli.ReportFlags) error {
	var reports []any
	var failed []error
	for _, want := range wanted {
		var mirrored bool
		want.Repository, mirrored = options.FullName(settings, want.Repository)
		if len(wanted) > 1 && !flags.Quiet {
			fmt.Fprintf(flags.Text(cmd.OutOrStdout()), "%s:\n", &want)
		}
		request := images.RemoveImage{Repository: want.Repository, Tag: want.Tag, Digest: want.Digest, By: "(rm)"}
		err := withAudit(settings, dry, auditRecord(string(policy.Delete), want), func() error {
			report, err := removeImage(cmd, store, request, dry, flags)
			if report != nil {
				reports = append(reports, report)
			}
			return err
		})
		if err == nil {
			if mirrored && !flags.Quiet {
				fmt.Fprintln(flags.Text(cmd.OutOrStdout()), "it is mirrored, so the next pull fetches it again; to keep it out: mirror block", &want)
			}
			continue
		}
		failed = append(failed, explainAddress(err, want, mirrored))
		if !errors.As(err, new(cli.ProblemsError)) {
			failed = []error{cli.IncompleteError{Err: errors.Join(failed...)}}
			break
		}
	}
	return errors.Join(append(failed, flags.Write(cmd.OutOrStdout(), reports...))...)
}

// explainAddress adds advice to the error about an unknown image whose name begins like a host
// name. Such a name cannot be refused in advance, because it is a valid repository name.
func explainAddress(err error, want images.ImageRef, mirrored bool) error {
	host, rest, hasPath := strings.Cut(want.Repository, "/")
	isUnknown := errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrNameUnknown)
	if mirrored || !isUnknown || !hasPath || !strings.Contains(host, ".") {
		return err
	}
	want.Repository = rest
	return fmt.Errorf("%w; this command is local, so omit the registry's address: %s", err, &want)
}

// removeImage removes one image. It returns no report if the image cannot be identified.
func removeImage(cmd *cobra.Command, store *images.Store, request images.RemoveImage, dry bool, flags *cli.ReportFlags) (report *imageRemovalReport, err error) {
	ctx := cmd.Context()
	if request.Digest, err = cli.ExpandDigest(request.Digest, func(found func(digest.Digest)) error {
		return eachTag(ctx, store, request.Repository, func(t images.Tag) error { found(t.Digest); return nil })
	}); err != nil {
		return nil, asProblem(err)
	}
	done, err := store.RemoveImage(ctx, request)
	report = &imageRemovalReport{
		DryRun: dry, Reference: images.Name(request.Repository, request.Tag, request.Digest),
		Complete: err == nil, Digest: done.Digest, Removed: err == nil && done.User == "", NeededBy: done.User, Tags: append([]string{}, done.Tags...),
	}
	if err == nil {
		until := done.Until.UTC().Truncate(time.Second)
		report.Until = &until
		if !flags.Quiet {
			printImageRemoval(flags.Text(cmd.OutOrStdout()), report, request.Repository)
		}
		warnIfRunning(cmd, store, request.Repository, report)
	}
	return report, asProblem(explainFull(err))
}

// warnIfRunning prints a warning if an environment has reported that it runs the removed image or
// tags. It stores the names of these environments in r.Running.
func warnIfRunning(cmd *cobra.Command, store *images.Store, repository string, r *imageRemovalReport) {
	var removed digest.Digest
	if r.Removed {
		removed = r.Digest
	}
	list, err := running.Read(cmd.Context(), store)
	if err == nil {
		r.Running, err = list.Affected(cmd.Context(), repository, r.Tags, removed)
	}
	warnOfEnvironments(cmd, r.Reference, r.Running, err)
}

// warnOfEnvironments prints a warning that lists the environments that still run a removed image
// or repository. If err is not nil, it warns instead that the environments could not be determined.
func warnOfEnvironments(cmd *cobra.Command, name string, environments []string, err error) {
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot check whether %s runs: %v\n", name, err)
	} else if len(environments) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s runs in %s; without it, its containers cannot start on another node\n", name, cli.Printable(firstFew(environments)))
	}
}

func printImageRemoval(w io.Writer, r *imageRemovalReport, repository string) {
	verb, stays := "removed", "stays"
	if r.DryRun {
		verb, stays = "would remove", "would stay"
	}
	for _, tag := range r.Tags {
		fmt.Fprintf(w, "%s tag %s\n", verb, tag)
	}
	if r.Removed {
		fmt.Fprintf(w, "%s image %s\n", verb, r.Digest)
	} else {
		user := r.NeededBy
		if digest.Digest(user).Validate() != nil {
			user = "tag " + user
		}
		fmt.Fprintf(w, "image %s %s: %s uses it\n", r.Digest, stays, user)
	}
	if !r.DryRun {
		back := repository + "@" + string(r.Digest)
		if !r.Removed {
			back = r.Reference
		}
		fmt.Fprintf(w, "to restore it until %s: undelete %s\n", r.Until.Format(time.RFC3339), back)
	}
}

// eachTag calls f for each tag of a repository, in order.
func eachTag(ctx context.Context, store *images.Store, repository string, f func(images.Tag) error) error {
	const page = 1000
	for after, more := "", true; more; {
		var names []string
		var err error
		if names, more, err = store.Tags(ctx, repository, after, page); err != nil {
			return err
		}
		for _, name := range names {
			after = name
			t, err := store.Tag(ctx, repository, name)
			if errors.Is(err, images.ErrTagUnknown) {
				continue // The tag was deleted after it was listed.
			}
			if err != nil {
				return err
			}
			if err := f(t); err != nil {
				return err
			}
		}
	}
	return nil
}
