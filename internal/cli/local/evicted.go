package local

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// AttachBucket connects the store to the configured bucket, so that a command can read blobs that
// were evicted from the disk. Commands that never read such blobs ignore its error, so that they
// work without bucket credentials.
func AttachBucket(settings *config.Settings, store *images.Store) (fsck.Bucket, error) {
	b, err := options.Bucket(settings)
	if err != nil {
		return nil, err
	}
	if b == nil {
		return nil, fsck.ErrNoBucket
	}
	inspector := evict.Inspect(store, b)
	if settings.Config.Bucket.Local > 0 {
		inspector.RecordUse()
	}
	return inspector, nil
}

// PrintEvicted prints how many blobs are only in the bucket, and how thoroughly fsck or scrub has
// checked them.
func PrintEvicted(w io.Writer, e fsck.Evicted) {
	if e.Blobs == 0 {
		return
	}
	fmt.Fprintf(w, "only in the bucket: %s, %s\n", cli.Plural(e.Blobs, "blob"), cli.Size(e.Bytes))
	line := func(blobs int, outcome string) {
		if blobs > 0 {
			fmt.Fprintf(w, "  %s: %s\n", cli.Plural(blobs, "blob"), outcome)
		}
	}
	const remedy = `"fsck --download" verifies the content`
	line(e.Verified, "downloaded and verified")
	line(e.Lost, "lost")
	line(e.Listed, "only the size was checked; "+remedy)
	if e.Error == "" {
		line(e.Unchecked, "not checked; "+remedy)
	} else {
		line(e.Unchecked, "not checked")
	}
}

// RecountEvicted updates the stored count and size of the evicted blobs, which "du" and the backup
// status show. A command calls it after removing blobs.
func RecountEvicted(ctx context.Context, store *images.Store) {
	if err := evict.Recount(ctx, store); err != nil {
		slog.Warn("cannot count the blobs that are only in the bucket; the registry does so within a day", "error", err)
	}
}

// VersioningWarning is printed if the bucket has S3 object versioning enabled.
const VersioningWarning = "the bucket has versioning, so it keeps the content of deleted objects; " +
	"add a lifecycle rule that expires noncurrent versions, or delete them yourself"
