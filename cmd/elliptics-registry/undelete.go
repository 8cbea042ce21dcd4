package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// undeleteReport is what "undelete" reports in JSON.
type undeleteReport struct {
	DryRun    bool            `json:"dry_run"`
	Reference string          `json:"reference"`
	Manifests []digest.Digest `json:"manifests"`        // restored manifests, including children and referrers
	Tags      []string        `json:"tags"`             // restored tags
	Digest    digest.Digest   `json:"digest,omitempty"` // the manifest that the requested tag now points to
	// Until is the time at which the first of the restored manifests would have become impossible
	// to restore, had it stayed deleted.
	Until *time.Time `json:"until"`
}

func undeleteCommand() *cobra.Command {
	var flags settingsFlags
	var report cli.ReportFlags
	var dry bool
	cmd := &cobra.Command{
		Use:   "undelete REPOSITORY[:TAG|@DIGEST]",
		Short: "Restore deleted or overwritten images",
		Long: `Restore images that were deleted, or overwritten by a push to their tag. This is
possible until storage.elliptics.keepdeleted has passed, which is one day by default.

  - REPOSITORY@DIGEST restores a deleted image or index, with its children, its
    signatures and other referrers, and those of its tags that were not set again.
  - REPOSITORY:TAG points a tag to its previous image. The current image stays in the
    repository.
  - REPOSITORY:TAG@DIGEST points a tag to an earlier image that "history" lists.
  - REPOSITORY restores the images that "repository rm" has removed.

Registries can keep running. An interrupted run can be repeated.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			want, err := parseReference(args[0])
			if err != nil {
				return err
			}
			settings, err := flags.loadFor(&report)
			if err != nil {
				return err
			}
			want.Repository, _ = options.FullName(settings, want.Repository)
			request := images.Undelete{Repository: want.Repository, Tag: want.Tag, Digest: want.Digest}
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				return withAudit(settings, dry, auditRecord(access.ActionUndelete, want), func() error {
					return withDryRun(store, dry, func(store *images.Store) error { return undelete(cmd, store, request, dry, &report) })
				})
			})
		}),
	}
	flags.addWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().BoolVarP(&dry, "dry-run", "d", false, "only list what would be restored, and how long that is possible")
	return cmd
}

// withAddress matches an image name that begins with a registry's host and port, such as
// "localhost:5000/team/app". It captures the rest of the name.
var withAddress = regexp.MustCompile(`^[^/@]+:[0-9]+/(.+)$`)

// refuseAddress returns an error if an image name begins with a registry's address. Users often
// copy such names from a "docker push" command.
func refuseAddress(name string) error {
	if err := cli.RefuseURL(name); err != nil {
		return err
	}
	if m := withAddress.FindStringSubmatch(name); m != nil {
		return cli.Usagef("%q: omit the address of the registry: %s", name, m[1])
	}
	return nil
}

// checkRepository returns a usage error if a command-line argument is not a valid repository name.
func checkRepository(name string) error {
	if err := refuseAddress(name); err != nil {
		return err
	}
	if err := images.CheckRepository(name); err != nil {
		return cli.UsageError{Err: err}
	}
	return nil
}

// parseReference parses REPOSITORY[:TAG][@DIGEST]. The digest may be abbreviated, in which case the
// caller must complete it with cli.ExpandDigest.
func parseReference(s string) (want images.ImageRef, err error) {
	if err := refuseAddress(s); err != nil {
		return want, err
	}
	name, d, hasDigest := strings.Cut(s, "@")
	name, tag, hasTag := strings.Cut(name, ":")
	want = images.ImageRef{Repository: name, Tag: tag, Digest: digest.Digest(d)}
	if err := images.CheckRepository(name); err != nil {
		return want, cli.UsageError{Err: err}
	}
	if hasTag {
		if err := images.CheckTag(tag); err != nil {
			return want, cli.UsageError{Err: err}
		}
	}
	if hasDigest && !cli.IsShortDigest(d) {
		if err := want.Digest.Validate(); err != nil {
			return want, cli.Usagef("%w: %q", err, d)
		}
	}
	return want, nil
}

func undelete(cmd *cobra.Command, store *images.Store, want images.Undelete, dry bool, flags *cli.ReportFlags) error {
	var err error
	if want.Digest, err = cli.ExpandDigest(want.Digest, func(found func(digest.Digest)) error {
		if want.Tag == "" {
			return nil
		}
		list, err := store.History(cmd.Context(), want.Repository, want.Tag)
		for _, v := range list {
			found(v.Digest)
		}
		return err
	}); err != nil {
		return asProblem(err)
	}
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	show.Update(cli.Stage{Name: "restoring"})
	done, err := store.Undelete(cmd.Context(), want)
	show.End()
	report := undeleteReport{
		DryRun: dry, Reference: want.String(),
		Manifests: append([]digest.Digest{}, done.Manifests...), Tags: append([]string{}, done.Tags...),
	}
	if !done.Until.IsZero() {
		until := done.Until.UTC().Truncate(time.Second)
		report.Until = &until
	}
	if want.Tag != "" && err == nil {
		if t, terr := store.Tag(cmd.Context(), want.Repository, want.Tag); terr == nil {
			report.Digest = t.Digest
		}
	}
	if !flags.Quiet {
		printUndeleted(flags.Text(cmd.OutOrStdout()), &report, err)
	}
	return errors.Join(asProblem(err), flags.Write(cmd.OutOrStdout(), report))
}

// asProblem wraps err in a cli.ProblemsError, which gives exit status 1, if err says that an image
// is missing or protected. It returns other errors unchanged, such as a failure to read the
// storage. Scripts can thus tell a definite refusal from a command that could not finish.
func asProblem(err error) error {
	for _, e := range []error{
		images.ErrTooLate, images.ErrNotDeleted, images.ErrManifestUnknown, images.ErrBlobUnknown, images.ErrTagUnknown,
		images.ErrNameUnknown, images.ErrDenied, images.ErrPrecondition,
	} {
		if errors.Is(err, e) {
			return cli.ProblemsError{Err: err}
		}
	}
	var used *images.InUseError
	if errors.As(err, &used) {
		return cli.ProblemsError{Err: err}
	}
	return err
}

func printUndeleted(w io.Writer, r *undeleteReport, err error) {
	verb := "restored"
	if r.DryRun {
		verb = "would restore"
	}
	for _, d := range r.Manifests {
		fmt.Fprintf(w, "%s manifest %s\n", verb, d)
	}
	for _, tag := range r.Tags {
		fmt.Fprintf(w, "%s tag %s\n", verb, tag)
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
