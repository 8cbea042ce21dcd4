package statuscmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Dismiss returns the command "dismiss".
func Dismiss() *cobra.Command {
	var registry target.Registry
	var undo bool
	cmd := &cobra.Command{
		Use:   "dismiss [URL] ID",
		Short: "Turn a problem whose cause is deliberate into a notice",
		Long: `Turn a problem whose cause is deliberate into a notice, which does not affect the verdict
of "status". If a problem can be dismissed, its remedy names its ID.

The dismissal applies to all machines, and survives restarts. It also applies if
the same problem ends and returns, so "status" lists the dismissals that match nothing.` + target.AdminURLHelp + cli.ExitHelp,
		Example: `  elliptics-registry dismiss backup-dropped:5f0c9a4e`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			id := args[0]
			if !problem.IsID(id) {
				return cli.Usagef(`%q is not the ID of a problem; copy the ID from the remedy that "status" shows`, id)
			}
			if registry.URL != "" {
				return registry.Call(cmd.Context(), func(c *target.Connection) error { return dismiss(cmd, c.Commands(), id, undo) })
			}
			settings, err := registry.Settings.LoadWithoutURL()
			if err != nil {
				return err
			}
			record := &access.Record{Action: access.ActionDismiss, Problem: id}
			if undo {
				record.Action = access.ActionUndismiss
			}
			return local.WithImages(cmd, settings, func(storage *backend.Storage, _ *images.Store) error {
				return local.WithAudit(settings, false, record, func() error { return dismiss(cmd, storage, id, undo) })
			})
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&undo, "undo", false, "make it a problem again")
	return cmd
}

// dismisser is the local storage, or an apiclient.Commands.
type dismisser interface {
	SetDismissed(ctx context.Context, id string, dismissed bool) (changed bool, err error)
}

func dismiss(cmd *cobra.Command, d dismisser, id string, undo bool) error {
	changed, err := d.SetDismissed(cmd.Context(), id, !undo)
	result := "is dismissed"
	switch {
	case err != nil:
		return err
	case undo && !changed:
		return cli.ProblemsError{Err: fmt.Errorf(`%s was not dismissed; "status" lists the dismissed problems as notices`, id)}
	case undo:
		result = "is no longer dismissed"
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), id, result)
	return err
}
