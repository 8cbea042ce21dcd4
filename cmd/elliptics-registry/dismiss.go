package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func dismissCommand() *cobra.Command {
	var flags settingsFlags
	var undo bool
	cmd := &cobra.Command{
		Use:   "dismiss ID",
		Short: "Turn a problem whose cause is deliberate into a notice",
		Long: `Turn a problem whose cause is deliberate into a notice, which does not affect the verdict
of "status". If a problem can be dismissed, its remedy names its ID.

The dismissal applies to all machines, and survives restarts. It also applies if
the same problem ends and returns, so "status" lists the dismissals that match nothing.` + cli.ExitHelp,
		Example: `  elliptics-registry dismiss backup-dropped:5f0c9a4e`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			id := args[0]
			if !problem.IsID(id) {
				return cli.Usagef(`%q is not the ID of a problem; copy the ID from the remedy that "status" shows`, id)
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			record := &access.Record{Action: access.ActionDismiss, Problem: id}
			result := id + " is dismissed"
			if undo {
				record.Action = access.ActionUndismiss
				result = id + " is no longer dismissed"
			}
			return withImages(cmd, settings, func(storage *backend.Storage, _ *images.Store) error {
				return withAudit(settings, false, record, func() error {
					changed, err := storage.SetDismissed(cmd.Context(), id, !undo)
					if err != nil {
						return err
					}
					if undo && !changed {
						return cli.ProblemsError{Err: fmt.Errorf(`%s was not dismissed; "status" lists the dismissed problems as notices`, id)}
					}
					_, err = fmt.Fprintln(cmd.OutOrStdout(), result)
					return err
				})
			})
		}),
	}
	flags.addWithLookup(cmd)
	cmd.Flags().BoolVar(&undo, "undo", false, "make it a problem again")
	return cmd
}
