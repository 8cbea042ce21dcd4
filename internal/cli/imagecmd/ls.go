package imagecmd

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
)

// Ls returns the command "ls".
func Ls() *cobra.Command {
	var registry target.Registry
	var table cli.DigestTable
	var asJSON, onlyUntagged, onlyDeleted bool
	cmd := &cobra.Command{
		Use:     "ls [URL] [REPOSITORY[:TAG]]",
		Aliases: []string{"list", "images", "tags"},
		Short:   "List repositories, or the tags of one",
		Long: `List repositories, or the tags of a REPOSITORY with the digest and the total size of each
image, and the time when the tag was set. For an imported tag, that is its original push,
if the source has revealed it. A prefix lists the repositories below it, as in "ls team".

--untagged lists the images that have no tag, such as those that a push has overwritten,
each with its platforms and referrers. "rm --untagged" removes them.

--deleted lists what "undelete" can still restore, newest first, in all repositories or
within REPOSITORY. With a URL, it covers those in which the login may push and delete.

See also "history" for earlier states of a tag, and "du" for the space that repositories
use.` + target.URLHelp + cli.ExitHelp,
		Args:        cobra.MaximumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			var want images.ImageRef
			if len(args) > 0 {
				var err error
				if want, err = target.ParseReference(strings.TrimSuffix(args[0], "/")); err != nil {
					return err
				}
				if want.Digest != "" {
					return cli.Usagef("%q: omit the digest; expected REPOSITORY or REPOSITORY:TAG", args[0])
				}
			}
			if onlyDeleted && (onlyUntagged || want.Tag != "") {
				return cli.Usagef("--deleted cannot be combined with a tag or with --untagged")
			}
			if onlyDeleted {
				return listDeleted(cmd, &registry, want.Repository, asJSON, &table)
			}
			if onlyUntagged && (want.Repository == "" || want.Tag != "") {
				return cli.Usagef(`--untagged needs a REPOSITORY without a tag; "du" shows which ones have untagged images`)
			}
			if onlyUntagged {
				return registry.RunOn(cmd, &want, func(operator target.ImageOperator) error {
					return listUntagged(cmd, operator, want.Repository, asJSON, &table)
				})
			}
			return registry.Run(cmd, func(operator target.ImageOperator) error {
				list, err := target.ListImages(cmd.Context(), operator, want)
				if err != nil {
					return err
				}
				if asJSON {
					return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), list)
				}
				onTerminal := cli.IsTerminal(cmd.OutOrStdout())
				if blocked := blockedTags(list); len(blocked) > 0 && !onTerminal {
					cli.PrintWarning(cmd, "these tags are blocked: "+cli.FirstFew(blocked))
				}
				return table.Print(cmd.OutOrStdout(), imageRows(list, onTerminal))
			})
		}),
	}
	registry.Attach(cmd)
	table.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON instead of a table")
	cmd.Flags().BoolVar(&onlyUntagged, "untagged", false, "list the images without a tag instead")
	cmd.Flags().BoolVar(&onlyDeleted, "deleted", false, "list the deleted images that can still be restored instead")
	return cmd
}

// imageRows returns the list as a table. Only a terminal gets the columns that label build caches
// and blocked images, because scripts rely on the time being the last field.
func imageRows(l *imageadmin.ImageList, onTerminal bool) (rows [][]string) {
	if l.Repository == "" {
		rows = append(rows, []string{"REPOSITORY"})
		for _, name := range l.Repositories {
			rows = append(rows, []string{name})
		}
		return rows
	}
	rows = append(rows, []string{"TAG", "DIGEST", "SIZE", "SET"})
	for _, t := range l.Tags {
		set := t.Set
		if images.IsImporter(t.By) && !t.Pushed.IsZero() && t.Pushed.Before(set) {
			set = t.Pushed
		}
		rows = append(rows, []string{t.Name, string(t.Digest), cli.Size(t.Size), set.Format(time.RFC3339)})
	}
	if onTerminal && slices.ContainsFunc(l.Tags, func(t imageadmin.ListedTag) bool { return t.Kind == label.BuildCache }) {
		rows[0] = append(rows[0], "KIND")
		for i, t := range l.Tags {
			rows[i+1] = append(rows[i+1], t.Kind)
		}
	}
	if onTerminal && len(blockedTags(l)) > 0 {
		rows[0] = append(rows[0], "NOTE")
		for i, t := range l.Tags {
			note := "-"
			if t.Blocked {
				note = "blocked"
			}
			rows[i+1] = append(rows[i+1], note)
		}
	}
	return rows
}

func blockedTags(l *imageadmin.ImageList) (names []string) {
	for _, t := range l.Tags {
		if t.Blocked {
			names = append(names, t.Name)
		}
	}
	return names
}
