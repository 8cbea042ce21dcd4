package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// mirrorOperator is a mirroradmin.Operator on the local storage, or an apiclient.Mirror.
type mirrorOperator interface {
	Block(ctx context.Context, image images.ImageRef, reason string) (*mirroradmin.BlockResult, error)
	Unblock(ctx context.Context, image images.ImageRef) (*mirroradmin.BlockEntry, error)
	Blocked(ctx context.Context) (*mirroradmin.BlockList, error)
	Waiting(ctx context.Context) (*mirroradmin.WaitingList, error)
	Release(ctx context.Context, image images.ImageRef) (*mirroradmin.ReleasedImage, error)
}

// mirrorTarget is the registry of a "mirror" command that takes either a URL or a configuration.
type mirrorTarget struct {
	action      string // the action in the audit log; "" if the command changes nothing
	onlyStorage bool   // the command also works in a registry that is not a mirror

	settings settingsFlags
	api      apiFlags
	json     bool
}

const (
	adminURLHelp   = "\n\nWith a URL, the command works from any machine. The login needs the admin permission."
	mirrorListHelp = "\n\nWith a URL, the command works from any machine, and lists what the login may see."
)

func (t *mirrorTarget) addFlags(cmd *cobra.Command, jsonUsage string) {
	t.settings.addWithLookup(cmd)
	t.api.add(cmd.Flags())
	cmd.Flags().BoolVar(&t.json, "json", false, jsonUsage)
}

// splitImage parses the arguments "[URL] IMAGE". It returns the arguments before the image.
func splitImage(args []string) (address []string, image images.ImageRef, err error) {
	last := len(args) - 1
	if u, err := url.Parse(args[last]); err == nil && last == 0 && u.Host != "" && strings.Trim(u.Path, "/") == "" {
		return nil, image, cli.Usagef("name the image after the URL")
	}
	if image, err = mirror.ParseImage(args[last]); err != nil {
		return nil, image, cli.UsageError{Err: err}
	}
	return args[:last], image, nil
}

// run calls tool with the registry at address[0], or with the local one if address is empty.
func (t *mirrorTarget) run(cmd *cobra.Command, address []string, tool func(mirrorOperator) error) error {
	if err := checkTarget(cmd, len(address) > 0); err != nil {
		return err
	}
	if len(address) > 0 {
		client, _, err := t.api.connect(cmd.Context(), address[0])
		if err != nil {
			return err
		}
		defer client.Close()
		return t.explainRemote(cmd, tool(client.Mirror()))
	}
	settings, err := t.settings.loadWithoutURL()
	if err != nil {
		return err
	}
	if t.onlyStorage {
		return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error { return tool(mirroradmin.Operator{Store: store}) })
	}
	return withMirror(cmd, settings, func(store *images.Store, cache mirror.Cache) error {
		operator, err := t.localOperator(settings, store, cache)
		if err != nil {
			return err
		}
		return explainLocal(tool(operator))
	})
}

func (t *mirrorTarget) localOperator(settings *config.Settings, store *images.Store, cache mirror.Cache) (mirroradmin.Operator, error) {
	operator := mirroradmin.Operator{Store: store, Cache: cache, Await: awaitBlocks, By: account()}
	if registries, ok := cache.(*mirror.Registries); ok && settings.Config.Mirror.HasDelay() {
		operator.Delayed = registries
	}
	if t.action == "" {
		return operator, nil
	}
	audit, err := imageAuditor(settings)
	operator.Audit = func(image images.ImageRef, failed bool) { audit(t.action, image, failed) }
	return operator, err
}

// explainLocal gives an error of a mirroradmin.Operator its exit status.
func explainLocal(err error) error {
	switch {
	case errors.Is(err, images.ErrTooManyBlocks):
		return err // Scripts rely on status 3, which says that the command did not finish.
	case errors.As(err, new(mirroradmin.InvalidError)):
		return cli.UsageError{Err: err}
	case errors.As(err, new(mirroradmin.ConflictError)):
		return cli.ProblemsError{Err: err}
	}
	return asProblem(err)
}

// explainRemote gives an error response the message and the exit status of the local command.
func (t *mirrorTarget) explainRemote(cmd *cobra.Command, err error) error {
	response, ok := errors.AsType[*apiclient.Error](err)
	if !ok {
		return t.api.explain(err)
	}
	refusal := fmt.Errorf("%.1000s", cli.Printable(response.Message))
	switch status := response.Status; {
	case status == http.StatusBadRequest:
		return cli.UsageError{Err: refusal}
	case status == http.StatusConflict:
		return cli.ProblemsError{Err: refusal}
	case status == http.StatusForbidden:
		return cli.Usagef("%s; use an administrator's login and a registry that accepts changes, or run the command on the server with --config",
			strings.TrimSuffix(refusal.Error(), "."))
	case status == http.StatusNotFound && strings.Contains(response.Message, "delays no tags"):
		return cli.UsageError{Err: mirroradmin.ErrNoDelay}
	case status == http.StatusNotFound:
		return fmt.Errorf("the URL is wrong, or the registry is too old for \"mirror %s URL\"; upgrade it, or run the command on the server with --config (%w)", cmd.Name(), err)
	}
	return t.api.explain(err)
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
