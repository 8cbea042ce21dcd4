package driverfs

import (
	"context"
	"path"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Move renames a finished file and replaces the destination. It copies no content, and drops
// attributes.
//
// A crash can leave both paths with the same content. Move first adds both paths to the content's
// owner log, so that deleting one path does not remove the content.
func (fs *FS) Move(ctx context.Context, from, to string) error {
	return fs.MoveIf(ctx, from, to, func(*File) error { return nil })
}

// MoveIf is like Move, but fails if check rejects the version that would be moved.
func (fs *FS) MoveIf(ctx context.Context, from, to string, check func(*File) error) error {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	return fs.store.Retry(ctx, "move", from, func(ts format.Timestamp) error {
		src, err := fs.groups.ReadRecord(ctx, from)
		if err != nil {
			return err
		}
		if !src.Exists() {
			dir, err := fs.isDir(ctx, from)
			if err != nil {
				return err
			}
			if !dir {
				return ErrNotExist
			}
			return ErrIsDir
		}
		if err := readable(src); err != nil {
			return err
		}
		if err := check(&File{fs, src}); err != nil {
			return err
		}
		if from == to {
			return nil
		}
		if err := fs.precede(src.Timestamp, ts, from); err != nil {
			return err
		}
		if !src.Content.Empty() {
			if err := fs.store.Own(ctx, src.Content.ID, ts, from, to); err != nil {
				return err
			}
		}
		dst := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: to, Content: src.Content, Inline: src.Inline}
		if err := fs.writeListed(ctx, dst); err != nil {
			return err
		}
		// The source's tombstone must also win over a concurrent Keep or similar update, which
		// would bring the source back without a directory entry. Such an update uses the timestamp
		// src.Timestamp.Next(), so choose one just after it. A newly written file still wins over
		// the tombstone.
		return fs.writeTombstone(ctx, src, src.Timestamp.Next().After(), format.Content{})
	})
}

// writeTombstone replaces a record with a tombstone at ts, and removes the name from its directory.
// The caller passes the content that the deletion leaves unreferenced, and writeTombstone first
// moves that content to the trash.
func (fs *FS) writeTombstone(ctx context.Context, rec *format.Record, ts format.Timestamp, unreferenced format.Content) error {
	e := format.TrashEntry{Content: unreferenced, Paths: []string{rec.Name}}
	if len(rec.Attrs) > 0 {
		// Only uploads have attributes. Their names are never reused, so the tombstone can be
		// removed later.
		e.Tombstone = rec.Name
	}
	if !unreferenced.Empty() {
		if err := fs.store.AddTrash(ctx, e); err != nil {
			return err
		}
	}
	err := fs.groups.WriteRecord(ctx, &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: rec.Name})
	if err != nil {
		return err
	}
	if unreferenced.Empty() && e.Tombstone != "" {
		// Schedule the removal of the tombstone. This is only cleanup, so it runs in the
		// background.
		fs.groups.Tasks.Start(fs.opt.Timeout, func(ctx context.Context) {
			ctx, cancel := fs.store.Detach(kv.UseReserve(ctx)) // The store's Close waits for this task.
			defer cancel()
			if err := fs.store.AddTrash(ctx, e); err != nil {
				fs.groups.Warn("trash", "cannot schedule the removal of a tombstone", "path", rec.Name, "error", err)
			}
		})
	}
	return fs.unlink(ctx, rec.Name, ts)
}

// Delete removes a file, or a directory with everything in it. It also works on a full disk.
func (fs *FS) Delete(ctx context.Context, p string) error {
	ctx, cancel := fs.store.Detach(kv.UseReserve(ctx))
	defer cancel()
	return fs.store.Retry(ctx, "delete", p, func(ts format.Timestamp) error {
		rec, err := fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return err
		}
		if rec.Exists() {
			if err := fs.precede(rec.Timestamp, ts, p); err != nil {
				return err
			}
			return fs.writeTombstone(ctx, rec, ts, rec.Content)
		}
		if p == "/" {
			return fs.deleteTree(ctx, p, ts)
		}
		parent := fs.dir(path.Dir(p))
		if err := parent.Refresh(ctx); err != nil {
			return err
		}
		e, visible, _ := parent.lookup(path.Base(p))
		if !visible {
			return ErrNotExist
		}
		if err := fs.precede(e.Timestamp, ts, p); err != nil {
			return err
		}
		if e.Kind != format.KindDir { // dangling entry: a process crashed before writing the record, or after deleting it
			return fs.writeTombstone(ctx, &format.Record{Name: p}, ts, format.Content{})
		}
		return fs.deleteTree(ctx, p, ts)
	})
}

// deleteTree deletes a directory, and everything that the directory contained when the deletion
// began.
func (fs *FS) deleteTree(ctx context.Context, p string, ts format.Timestamp) error {
	remaining, newest, err := fs.deleteDir(ctx, p, ts)
	if err == nil && newest > ts {
		// The directory has an entry that is newer than ts. The entry may still predate this
		// deletion, if its writer's clock is ahead of ours. Advance our clock past the entry, and
		// delete once more. Any entry that survives the second pass was written concurrently, and
		// may stay.
		if err := fs.groups.Observe(newest, p); err != nil {
			return err
		}
		ts = fs.clock.Next()
		remaining, _, err = fs.deleteDir(ctx, p, ts)
	}
	if err != nil {
		return err
	}
	if remaining || p == "/" {
		return nil
	}
	return fs.unlink(ctx, p, ts)
}

// maxConcurrentDeletes limits the concurrent deletions in a directory.
const maxConcurrentDeletes = 16

// deleteDir deletes everything in a directory that is older than ts. "remaining" is true if
// something newer is left, in which case the directory must stay listed. "newest" is the highest
// timestamp in the journals of the directory and its subdirectories.
//
// It deletes each record before removing its name, so an interruption leaves no unlisted files.
func (fs *FS) deleteDir(ctx context.Context, p string, ts format.Timestamp) (remaining bool, newest format.Timestamp, err error) {
	if err := fs.appendLog(ctx, p, ts, format.LogEntry{Type: format.EntryFence, Timestamp: ts}); err != nil {
		return false, 0, err
	}
	d := fs.dir(p)
	// Unlinking a damaged directory would hide both its lost files and its damage from all walks.
	if err := d.refreshAll(ctx); err != nil {
		return false, 0, err
	}
	done := []format.LogEntry{{Type: format.EntryClear, Timestamp: ts}}
	entries, newest := d.entries()
	dead := make([]bool, len(entries))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentDeletes)
	for i, e := range entries {
		if e.Kind == format.KindDir {
			// The next loop deletes the subdirectories one at a time. Deleting them in parallel
			// would exceed maxConcurrentDeletes, because each recursive call has its own limit.
			continue
		}
		g.Go(func() (err error) {
			dead[i], err = fs.deleteChild(gctx, join(p, e.Name), e, ts)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return false, 0, err
	}
	for i, e := range entries {
		if e.Kind == format.KindDir {
			stays, below, err := fs.deleteDir(ctx, join(p, e.Name), ts)
			newest = max(newest, below)
			if err != nil {
				return false, 0, err
			}
			// Unlink the subdirectory only if it is now empty, and was not linked again after ts.
			// An UNLINK at ts would lose to such a newer LINK.
			dead[i] = !stays && e.Mtime <= ts
			if dead[i] {
				done = append(done, format.LogEntry{Type: format.EntryUnlink, Timestamp: ts, Name: e.Name})
			}
		}
		remaining = remaining || !dead[i]
	}
	return remaining, newest, fs.appendLog(ctx, p, ts, done...)
}

// deleteChild deletes the file p, whose directory entry is e, as part of a directory deletion with
// the timestamp ts. It returns true if the caller may remove the name from the directory.
//
// If e is newer than ts, the file was written again after the deletion began. deleteChild then
// deletes only the earlier version, and returns false. If only the file's record is newer than ts,
// deleteChild returns kv.ErrStale, so that the deletion starts over with a newer timestamp.
func (fs *FS) deleteChild(ctx context.Context, p string, e Entry, ts format.Timestamp) (dead bool, err error) {
	stays := e.Mtime > ts
	if stays || e.Kind == format.KindOpen || e.Size > format.InlineLimit {
		rec, err := fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return false, err
		}
		if rec != nil && rec.Timestamp >= ts {
			if rec.Exists() && !stays {
				return false, kv.ErrStale
			}
			return !stays, nil
		}
		if rec.Exists() && !rec.Content.Empty() {
			if err := fs.store.AddTrash(ctx, format.TrashEntry{Content: rec.Content, Paths: []string{p}}); err != nil {
				return false, err
			}
		}
	}
	// Write the tombstone even if there is no record. A concurrent writer may be about to create
	// the record, and the tombstone must win over that write.
	return !stays, fs.groups.WriteRecord(ctx, &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: p})
}

func join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}
