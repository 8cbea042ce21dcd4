package imagecmd

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

// History returns the command "history".
func History() *cobra.Command {
	var registry target.Registry
	var json bool
	var table cli.DigestTable
	cmd := &cobra.Command{
		Use:   "history [URL] REPOSITORY:TAG[@DIGEST]",
		Short: "List the images that a tag has pointed to",
		Long: `List the last 50 changes of a tag, newest first: when it was set or deleted, and by
whom. The column IMAGE shows whether the image is available, is deleted but can be
restored with "undelete", or was removed permanently. With a DIGEST, list only the
changes that set the tag to that image.

The user is shown if the registry requires authentication. Names in parentheses, such as
(undelete) and (review), are commands and background jobs of this program.` + target.URLHelp + cli.ExitHelp,
		Args:        cobra.ExactArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			want, err := target.ParseReference(args[0])
			if err != nil {
				return err
			}
			return registry.RunOn(cmd, &want, func(operator target.ImageOperator) error {
				history, err := operator.History(cmd.Context(), want)
				if err != nil {
					return err
				}
				return writeHistory(cmd.OutOrStdout(), history.Changes, json, &table)
			})
		}),
	}
	registry.Attach(cmd)
	table.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&json, "json", false, "print JSON instead of a table")
	return cmd
}

func writeHistory(out io.Writer, versions []imageadmin.HistoryEntry, asJSON bool, table *cli.DigestTable) error {
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(out, versions)
	}
	rows := [][]string{{"TIME", "POINTS TO", "BY", "IMAGE"}}
	for _, v := range versions {
		what := string(v.Digest)
		by := v.By
		state := v.State
		switch {
		case v.Digest == "" && v.With != "":
			what, state = "(deleted)", "image deleted too"
		case v.Digest == "":
			what, state = "(deleted)", "-"
		case v.Blocked:
			state = "blocked"
		case v.State == imageadmin.StateThere:
			state = "available"
		case v.State == imageadmin.StateGone:
			state = "removed permanently"
		case v.Until != nil:
			state = "deleted, can be restored until " + v.Until.Format(time.RFC3339)
		}
		if by == "" {
			by = "-"
		}
		rows = append(rows, []string{v.Time.Format(time.RFC3339), what, by, state})
	}
	return table.Print(out, rows)
}
