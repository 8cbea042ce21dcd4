package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// tagVersion is the JSON output of "history" for one version of a tag.
type tagVersion struct {
	Time   time.Time     `json:"time"`
	Digest digest.Digest `json:"digest,omitempty"` // the tag's target; empty if this version deleted the tag
	By     string        `json:"by,omitempty"`
	With   digest.Digest `json:"with,omitempty"` // the manifest whose deletion also deleted the tag
	State  string        `json:"state,omitempty"`
	Until  *time.Time    `json:"until,omitempty"` // the deadline for restoring the image, if it is deleted
}

// These are the values of tagVersion.State in JSON. They say whether the image that the tag pointed
// to is still available ("there"), is deleted but restorable ("deleted"), or was removed
// permanently ("gone").
const (
	stateThere   = "there"
	stateDeleted = "deleted"
	stateGone    = "gone"
)

func historyCommand() *cobra.Command {
	var flags settingsFlags
	var json bool
	var table cli.DigestTable
	cmd := &cobra.Command{
		Use:   "history REPOSITORY:TAG[@DIGEST]",
		Short: "List the images that a tag has pointed to",
		Long: `List the last 50 changes of a tag, newest first: when it was set or deleted, and by
whom. The column IMAGE shows whether the image is available, is deleted but can be
restored with "undelete", or was removed permanently. With a DIGEST, list only the
changes that set the tag to that image.

The user is shown if the registry requires authentication. Names in parentheses, such as
(undelete) and (review), are commands and background jobs of this program.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			want, err := parseReference(args[0])
			if err != nil {
				return err
			}
			if want.Tag == "" {
				return cli.Usagef("%q names no tag; expected REPOSITORY:TAG", args[0])
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			want.Repository, _ = options.FullName(settings, want.Repository)
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				list, err := store.History(cmd.Context(), want.Repository, want.Tag)
				if err != nil {
					return asProblem(err)
				}
				if list, err = versionsOf(list, want); err != nil {
					return err
				}
				return writeHistory(cmd.OutOrStdout(), list, json, &table)
			})
		}),
	}
	flags.addWithLookup(cmd)
	table.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&json, "json", false, "print JSON instead of a table")
	return cmd
}

// versionsOf filters a tag's history, and returns the entries in which the tag pointed to
// want.Digest. That digest may be abbreviated. If it is empty, all entries are returned.
func versionsOf(list []images.TagVersion, want images.ImageRef) ([]images.TagVersion, error) {
	if want.Digest == "" {
		return list, nil
	}
	d, err := cli.ExpandDigest(want.Digest, func(found func(digest.Digest)) error {
		for _, v := range list {
			found(v.Digest)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(v images.TagVersion) bool { return v.Digest != d })
	if len(list) == 0 {
		return nil, cli.ProblemsError{Err: fmt.Errorf("%s:%s has not pointed to %s in its last 50 changes", want.Repository, want.Tag, d)}
	}
	return list, nil
}

func writeHistory(out io.Writer, list []images.TagVersion, asJSON bool, table *cli.DigestTable) error {
	versions := make([]tagVersion, 0, len(list))
	for _, v := range list {
		version := tagVersion{Time: v.Set.UTC(), Digest: v.Digest, By: v.By, With: v.With}
		switch {
		case v.Digest == "":
		case v.There:
			version.State = stateThere
		case v.Until.IsZero():
			version.State = stateGone
		default:
			until := v.Until.UTC().Truncate(time.Second)
			version.State, version.Until = stateDeleted, &until
		}
		versions = append(versions, version)
	}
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
		case v.State == stateThere:
			state = "available"
		case v.State == stateGone:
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
