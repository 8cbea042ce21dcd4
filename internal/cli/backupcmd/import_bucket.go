package backupcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

// importBucket imports images from an S3 bucket, which holds either a backup that this program
// wrote or the storage of CNCF Distribution.
func (f *importFlags) importBucket(cmd *cobra.Command, url string) (err error) {
	b, err := findBucket(cmd, &f.settings, []string{url})
	if err != nil {
		return err
	}
	cli.WarnAboutFuture(cmd, f.choice.At)
	var source importer.Source
	var skipped []images.Problem
	snapshot, err := restore.Open(cmd.Context(), b, restore.SourceOptions{Choice: f.choice, Repositories: f.options.Repositories})
	switch {
	case err == nil:
		if err := snapshot.PrepareImport(cmd.Context()); err != nil {
			return errors.Join(err, snapshot.Close())
		}
		source, skipped = snapshot, snapshot.Skipped
	case !errors.Is(err, restore.ErrNoBackup) || f.choice != restore.Choice{}:
		return asChoiceError(err)
	default:
		storage, err := distfs.OpenBucket(cmd.Context(), b)
		if errors.Is(err, distfs.ErrDatabase) {
			return cli.UsageError{Err: err}
		} else if err != nil {
			return err
		}
		source = storage
		if storage == nil {
			return cli.Usagef("%s holds neither a backup of this program nor docker/registry/v2 of CNCF Distribution; "+
				"the prefix must be that of bucket.url, or Distribution's rootdirectory", b)
		}
		if hasTags, err := storage.HasTags(cmd.Context()); err == nil && !hasTags {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s has no tags; if its registry keeps them in a database, as Harbor does, import from the registry's URL\n", b)
		}
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	return f.importInto(cmd, func(store *images.Store) *importer.Importer {
		return importer.NewForBucket(source, skipped, store, f.options)
	})
}
