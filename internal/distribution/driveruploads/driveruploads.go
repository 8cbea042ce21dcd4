// Package driveruploads lists the uploads that take space in the storage driver's layout.
package driveruploads

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// DefaultPurgeAge is the default of Distribution's storage.maintenance.uploadpurging.age.
const DefaultPurgeAge = 7 * 24 * time.Hour

// Upload is an upload whose content has not become a blob.
type Upload struct {
	Repository string
	ID         string
	Bytes      int64
	Changed    time.Time
	// Expires is when Distribution may purge the upload. If the upload was already canceled or
	// purged, it is when the trash may remove the content.
	Expires time.Time
}

// Kept returns the uploads that a client can continue, and those whose content is in the trash,
// oldest first. Distribution purges an upload at purgeAge after its start.
func Kept(ctx context.Context, records *store.Records, purgeAge time.Duration) ([]Upload, error) {
	l := lister{records: records, fs: driverfs.New(records), purgeAge: purgeAge, uploads: make(map[string]Upload)}
	err := l.addDiscarded(ctx)
	if err == nil {
		err = l.addRepositories(ctx, distpath.Repositories)
	}
	return slices.SortedFunc(maps.Values(l.uploads), func(a, b Upload) int { return a.Changed.Compare(b.Changed) }), err
}

type lister struct {
	records  *store.Records
	fs       *driverfs.FS
	purgeAge time.Duration
	uploads  map[string]Upload // by path
}

// add merges the parts of an upload, which can be both in the trash and in its record.
func (l *lister) add(p string, bytes int64, changed, expires time.Time) {
	u := l.uploads[p]
	u.Repository = distpath.Parse(p).Repository
	u.ID = path.Base(p)
	u.Bytes += bytes
	if expires.After(u.Expires) {
		u.Changed = changed.UTC()
		u.Expires = expires.UTC()
	}
	l.uploads[p] = u
}

func (l *lister) addDiscarded(ctx context.Context) error {
	opt := l.records.Options()
	now := format.Timestamp(opt.Now().UnixNano())
	firstHour := format.TrashHour(now - format.Timestamp(opt.TrashGrace))
	seen := make(map[format.ContentID]bool) // Each group has the same entries.
	for hour := firstHour; hour <= format.TrashHour(now); hour++ {
		logs, err := l.records.ReadTrash(ctx, hour, l.records.Groups().Need)
		if err != nil {
			return err
		}
		for _, log := range logs {
			format.EachTrash(log.Value, func(e format.TrashEntry) {
				if e.Sent != 0 || e.Removed || len(e.Paths) != 1 || !distpath.IsUpload(e.Paths[0]) {
					return
				}
				for _, x := range e.Content.Extents {
					if !seen[x.ID] {
						seen[x.ID] = true
						l.add(e.Paths[0], int64(x.Size), e.Timestamp.Time(), format.StartOfHour(hour+1).Add(opt.TrashGrace))
					}
				}
			})
		}
	}
	return nil
}

// addRepositories adds the uploads of the repositories in and below dir.
func (l *lister) addRepositories(ctx context.Context, dir string) error {
	entries, err := l.fs.List(ctx, dir)
	if errors.Is(err, driverfs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch p := path.Join(dir, e.Name); {
		case distpath.IsUpload(p):
			err = l.addOpen(ctx, p)
		case e.Kind == format.KindDir && (e.Name == distpath.Uploads || !strings.HasPrefix(e.Name, "_")):
			err = l.addRepositories(ctx, p)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *lister) addOpen(ctx context.Context, p string) error {
	upload, err := l.fs.Lookup(ctx, p)
	if errors.Is(err, driverfs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	info := upload.Info()
	started, err := time.Parse(time.RFC3339, string(upload.Attrs()[distpath.StartedAt]))
	if err != nil {
		started = info.Mtime.Time()
	}
	l.add(p, info.Size, info.Mtime.Time(), started.Add(l.purgeAge))
	return nil
}
