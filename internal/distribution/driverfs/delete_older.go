package driverfs

import (
	"context"
	"errors"
	"path"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Condemn announces the deletion of a finished file, which stays readable. An interrupted deletion
// can leave its tombstone in a minority of the groups, from where it takes effect at any later
// time. The announcement tells a reader of the other groups so, and makes File.Keep write a
// version that wins over that tombstone.
func (fs *FS) Condemn(ctx context.Context, p string) error {
	rec, err := fs.groups.ReadRecord(ctx, p)
	if err != nil {
		return pathError("delete", p, err)
	}
	if !rec.Exists() || rec.State != format.StateLive {
		return nil
	}
	rec.Timestamp = rec.Timestamp.Next()
	rec.Mtime = condemnedMtime
	if err := fs.groups.WriteRecord(ctx, rec); err != nil {
		return pathError("delete", p, err)
	}
	return nil
}

// condemnedMtime marks a file for Condemn, in a way that earlier versions can read.
const condemnedMtime = 1

func isCondemned(rec *format.Record) bool { return rec.Mtime == condemnedMtime }

// DeleteOlder deletes the file p, or each file below the directory p, unless the file was written
// at or after ts. It returns true if nothing remains. It must not delete a marked file, which a
// concurrent File.Keep would bring back unlisted.
func (fs *FS) DeleteOlder(ctx context.Context, p string, ts format.Timestamp) (gone bool, err error) {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	if gone, err = fs.deleteOlder(ctx, p, ts); err != nil {
		return false, pathError("delete", p, err)
	}
	return gone, nil
}

func (fs *FS) deleteOlder(ctx context.Context, p string, ts format.Timestamp) (gone bool, err error) {
	rec, err := fs.groups.ReadRecord(ctx, p)
	if err != nil {
		return false, err
	}
	if rec.Exists() {
		if rec.Changed() >= ts {
			return false, nil
		}
		// An upload's tombstone gets the timestamp ts, so that it wins over a concurrent write of
		// the upload. Such a write adds no directory entry, so it would bring the record back
		// unlisted.
		at := ts
		if rec.State == format.StateLive && len(rec.Attrs) == 0 {
			at = rec.Timestamp.After() // the tombstone of a finished file must lose to every later version
		}
		return true, fs.writeTombstone(ctx, rec, at, rec.Content)
	}
	parent := fs.dir(path.Dir(p))
	if err := parent.Refresh(ctx); err != nil {
		return false, err
	}
	e, visible, _ := parent.lookup(path.Base(p))
	switch {
	case p == "/" || visible && e.Kind == format.KindDir:
	case !visible:
		return false, ErrNotExist
	case e.Timestamp >= ts:
		return false, nil
	default: // the directory lists a file that has no record
		return true, fs.writeTombstone(ctx, &format.Record{Name: p}, ts, format.Content{})
	}
	d := fs.dir(p)
	if err := d.refreshAll(ctx); err != nil {
		return false, err
	}
	entries, _ := d.entries()
	for _, e := range entries {
		if _, err := fs.deleteOlder(ctx, join(p, e.Name), ts); err != nil && !errors.Is(err, ErrNotExist) {
			return false, err
		}
	}
	if err := fs.appendLog(ctx, p, ts, format.LogEntry{Type: format.EntryFence, Timestamp: ts}); err != nil {
		return false, err
	}
	if err := d.Refresh(ctx); err != nil {
		return false, err
	}
	entries, _ = d.entries()
	if len(entries) > 0 || p == "/" {
		return len(entries) == 0, nil
	}
	if err := fs.unlink(ctx, p, ts); err != nil {
		return false, err
	}
	// Check whether the directory is really gone. Another writer may have linked it again in order
	// to create a file in it.
	if err := parent.Refresh(ctx); err != nil {
		return false, err
	}
	_, visible, _ = parent.lookup(path.Base(p))
	return !visible, nil
}
