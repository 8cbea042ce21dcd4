package imagecmd

import (
	"cmp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

// listDeleted implements "ls --deleted".
func listDeleted(cmd *cobra.Command, registry *target.Registry, within string, asJSON bool, table *cli.DigestTable) error {
	return registry.Run(cmd, func(operator target.ImageOperator) error {
		list, err := operator.Deleted(cmd.Context(), within)
		if err != nil {
			return err
		}
		if list.More {
			cmd.PrintErrf("warning: only the newest %d deletions are listed; name a repository to list fewer\n", len(list.Deletions))
		}
		if asJSON {
			return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), list)
		}
		if len(list.Deletions) == 0 && registry.URL != "" {
			cmd.PrintErrln("the list covers only the repositories in which this login may push and delete")
		}
		return table.Print(cmd.OutOrStdout(), deletionRows(list))
	})
}

func deletionRows(list *imageadmin.DeletionList) [][]string {
	rows := [][]string{{"REPOSITORY", "TAGS", "IMAGE", "BY", "DELETED", "RESTORABLE UNTIL"}}
	for _, d := range list.Deletions {
		image := string(d.Digest)
		switch {
		case d.Cleanup != "":
			image = cli.Plural(d.Images, "untagged image") + " of cleanup " + d.Cleanup
		case d.Digest == "":
			image = "whole repository"
		}
		tags := cmp.Or(strings.Join(d.Tags, ","), "-")
		rows = append(rows, []string{d.Repository, tags, image, cmp.Or(d.By, "-"), d.Deleted.Format(time.RFC3339), d.Until.Format(time.RFC3339)})
	}
	return rows
}
