package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// imageList is the JSON output of "ls". It lists either repositories, or the tags of one
// repository.
type imageList struct {
	Repositories []string    `json:"repositories,omitzero"`
	Repository   string      `json:"repository,omitempty"`
	Tags         []listedTag `json:"tags,omitzero"`
}

type listedTag struct {
	Name      string        `json:"name"`
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"media_type"`
	Size      int64         `json:"size"` // the size of the image's manifests and their blobs, in bytes
	Set       time.Time     `json:"set"`
	By        string        `json:"by,omitempty"`
}

func lsCommand() *cobra.Command {
	var flags settingsFlags
	var table cli.DigestTable
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "ls [REPOSITORY[:TAG]]",
		Aliases: []string{"list", "images", "tags"},
		Short:   "List repositories, or the tags of one",
		Long: `List repositories, or the tags of a REPOSITORY with the digest and the total size of each
image, and the time when the tag was set. A prefix lists the repositories below it, as in
"ls team".

See also "history" for earlier states of a tag, and "du" for the space that repositories
use.` + cli.ExitHelp,
		Args: cobra.MaximumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			var want images.ImageRef
			if len(args) > 0 {
				var err error
				if want, err = parseReference(strings.TrimSuffix(args[0], "/")); err != nil {
					return err
				}
				if want.Digest != "" {
					return cli.Usagef("%q: omit the digest; expected REPOSITORY or REPOSITORY:TAG", args[0])
				}
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			want.Repository, _ = options.FullName(settings, want.Repository)
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				list, err := listImages(cmd.Context(), store, want.Repository, want.Tag)
				if err != nil {
					return asProblem(err)
				}
				if asJSON {
					return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), list)
				}
				return table.Print(cmd.OutOrStdout(), list.rows())
			})
		}),
	}
	flags.addWithLookup(cmd)
	table.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON instead of a table")
	return cmd
}

// listImages returns the list that "ls" prints, which depends on the value of within:
//   - For a repository name, it lists the repository's tags, or just onlyTag if that is set.
//   - For any other name, such as "team", it lists the repositories that begin with "team/".
//   - For "", it lists all repositories.
func listImages(ctx context.Context, store *images.Store, within, onlyTag string) (*imageList, error) {
	list := &imageList{}
	if within != "" {
		list.Repository, list.Tags = within, []listedTag{}
		add := func(t images.Tag) error {
			row, err := describeTag(ctx, store, within, t)
			if err == nil {
				list.Tags = append(list.Tags, row)
			}
			return err
		}
		if onlyTag != "" {
			t, err := store.Tag(ctx, within, onlyTag)
			if err == nil {
				err = add(t)
			}
			return list, err
		}
		err := eachTag(ctx, store, within, add)
		if !errors.Is(err, images.ErrNameUnknown) {
			return list, err
		}
		below, rerr := repositoriesIn(ctx, store, within+"/")
		if rerr != nil || len(below) == 0 {
			return nil, errors.Join(rerr, err)
		}
		return &imageList{Repositories: below}, nil
	}
	var err error
	list.Repositories, err = repositoriesIn(ctx, store, "")
	return list, err
}

// repositoriesIn lists the repositories whose names begin with a prefix.
func repositoriesIn(ctx context.Context, store *images.Store, prefix string) ([]string, error) {
	const page = 10_000
	found := []string{}
	for after, more := prefix, true; more; {
		var names []string
		var err error
		if names, more, err = store.Repositories(ctx, after, page); err != nil {
			return nil, err
		}
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) {
				return found, nil // The names are sorted, so no later name has the prefix.
			}
			after = name
			found = append(found, name)
		}
	}
	return found, nil
}

// rows returns the list as a table.
func (l *imageList) rows() (rows [][]string) {
	if l.Repository == "" {
		rows = append(rows, []string{"REPOSITORY"})
		for _, name := range l.Repositories {
			rows = append(rows, []string{name})
		}
		return rows
	}
	rows = append(rows, []string{"TAG", "DIGEST", "SIZE", "SET"})
	for _, t := range l.Tags {
		rows = append(rows, []string{t.Name, string(t.Digest), cli.Size(t.Size), t.Set.Format(time.RFC3339)})
	}
	return rows
}

// describeTag returns the entry that "ls" lists for a tag, including the size of the tag's image.
func describeTag(ctx context.Context, store *images.Store, repository string, t images.Tag) (listedTag, error) {
	row := listedTag{Name: t.Name, Digest: t.Digest, Set: t.Set.UTC(), By: t.By}
	m, err := store.Manifest(ctx, repository, t.Digest)
	if errors.Is(err, images.ErrManifestUnknown) {
		// The tag's manifest is missing. List the tag anyway, and leave the diagnosis to "fsck".
		return row, nil
	}
	if err == nil {
		row.MediaType = m.MediaType
		row.Size, err = store.ImageSize(ctx, repository, t.Digest)
	}
	if err != nil {
		return row, fmt.Errorf("%s:%s: %w", repository, t.Name, err)
	}
	return row, nil
}
