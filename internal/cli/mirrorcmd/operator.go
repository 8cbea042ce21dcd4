package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// mirrorOperator is a mirroradmin.Operator on the local storage, or an apiclient.Mirror.
type mirrorOperator interface {
	Block(ctx context.Context, image images.ImageRef, opt mirroradmin.BlockOptions) (*mirroradmin.BlockResult, error)
	Unblock(ctx context.Context, image images.ImageRef) (*mirroradmin.BlockEntry, error)
	Blocked(ctx context.Context) (*mirroradmin.BlockList, error)
	Waiting(ctx context.Context) (*mirroradmin.WaitingList, error)
	Release(ctx context.Context, image images.ImageRef) (*mirroradmin.ReleasedImage, error)
}

// mirrorTarget is the registry of a "mirror" command that takes either a URL or a configuration.
type mirrorTarget struct {
	action      string // the action in the audit log; "" if the command changes nothing
	onlyStorage bool   // the command also works in a registry that is not a mirror

	target.Registry
	json bool
}

const mirrorListHelp = "\n\nWith a URL, the command works from any machine, and lists what the login may see."

func (t *mirrorTarget) addFlags(cmd *cobra.Command, jsonUsage string) {
	t.FreeArguments = true
	t.ForbiddenRemedy = "use an administrator's login and a registry that accepts changes, or run the command on the server with --config"
	t.Attach(cmd)
	cmd.Flags().BoolVar(&t.json, "json", false, jsonUsage)
}

// parseImage parses the name of a mirrored image.
func (t *mirrorTarget) parseImage(cmd *cobra.Command, argument string) (images.ImageRef, error) {
	image, err := imageadmin.ParseReference(argument)
	if err == nil && imageadmin.IsShort(image.Digest) {
		return t.expandDigest(cmd, image)
	}
	if err == nil {
		argument = image.String() // with "sha256:"
	}
	if image, err = mirror.ParseImage(argument); err != nil {
		return image, cli.UsageError{Err: err}
	}
	return image, nil
}

// expandDigest completes a digest that "ls" or "mirror waiting" has abbreviated.
func (t *mirrorTarget) expandDigest(cmd *cobra.Command, image images.ImageRef) (images.ImageRef, error) {
	if t.action == access.ActionUnblock {
		return t.expandBlocked(cmd, image)
	}
	var waiting []digest.Digest
	_ = t.run(cmd, func(operator mirrorOperator) error { // This fails if no tag is delayed.
		list, err := operator.Waiting(cmd.Context())
		if err != nil {
			return err
		}
		for _, i := range list.Images {
			waiting = append(waiting, i.Digest)
		}
		return nil
	})
	err := t.Run(cmd, func(operator target.ImageOperator) (err error) {
		image.Digest, err = target.ExpandFromTags(cmd.Context(), operator, image, waiting...)
		return err
	})
	return image, err
}

// expandBlocked completes a digest from the blocks, because a blocked image has no tag.
func (t *mirrorTarget) expandBlocked(cmd *cobra.Command, image images.ImageRef) (images.ImageRef, error) {
	err := t.run(cmd, func(operator mirrorOperator) error {
		list, err := operator.Blocked(cmd.Context())
		if err != nil {
			return err
		}
		var blocked []digest.Digest
		for _, b := range list.Blocked {
			_, d, _ := strings.Cut(b.Image, "@")
			blocked = append(blocked, digest.Digest(d))
		}
		image.Digest, err = imageadmin.Expand(image.Digest, blocked)
		return target.AsProblem(err)
	})
	return image, err
}

// run calls tool with the registry's operator, and gives its error an exit status.
func (t *mirrorTarget) run(cmd *cobra.Command, tool func(mirrorOperator) error) error {
	if t.URL != "" {
		return t.Call(cmd.Context(), func(c *target.Connection) error { return tool(c.Mirror()) })
	}
	settings, err := t.Settings.LoadWithoutURL()
	if err != nil {
		return err
	}
	if t.onlyStorage {
		return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
			return tool(operators.Mirror(settings, store, nil))
		})
	}
	err = withMirror(cmd, settings, func(store *images.Store, cache mirror.Cache) error {
		operator, err := t.localOperator(settings, store, cache)
		if err != nil {
			return err
		}
		return explainLocal(tool(operator))
	})
	if errors.Is(err, options.ErrNoMirror) {
		return cli.Usagef("%w, or give its URL as the first argument, such as http://localhost:5000", err)
	}
	return err
}

func (t *mirrorTarget) localOperator(settings *config.Settings, store *images.Store, cache mirror.Cache) (mirroradmin.Operator, error) {
	operator := operators.Mirror(settings, store, cache)
	operator.Await = AwaitBlocks
	operator.By = local.SystemUser()
	if t.action == "" {
		return operator, nil
	}
	audit, err := local.ImageAuditor(settings)
	operator.Audit = func(image images.ImageRef, err error) { audit(t.action, image, err) }
	return operator, err
}

// explainLocal gives an error of a mirroradmin.Operator its exit status.
func explainLocal(err error) error {
	switch {
	case errors.As(err, new(mirroradmin.InvalidError)):
		return cli.UsageError{Err: err}
	case errors.As(err, new(mirroradmin.ConflictError)):
		return cli.ProblemsError{Err: err}
	}
	return target.AsProblem(err)
}

// write prints a result in JSON if --json was given, and otherwise calls printText.
func (t *mirrorTarget) write(cmd *cobra.Command, result any, printText func() error) error {
	if t.json {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), result)
	}
	return printText()
}

func warnOfNotices(cmd *cobra.Command, notices []string) {
	for _, notice := range notices {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(notice))
	}
}
