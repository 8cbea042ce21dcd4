package driverfs

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A collector marks an unused file, and may later sweep exactly that version. A push keeps a marked
// file by writing its next version. The mark and the sweep's tombstone stay in the timestamp slot
// of the marked version (format.Stamps), so they lose to every later version, however late they
// arrive.
//
// Keep and Sweep are a compare-and-swap of the marked version in each group. Sweep must win in
// every group, and Keep in one, so only one of them succeeds. A tombstone that every group has is
// final. Only then is the name unlisted, or the content removed from the trash. A compare-and-swap
// always wins on an empty disk, so the trash first moves the tombstone beyond the kept version.

// ErrSwept is the ErrNotExist of a file that a collector has deleted, as opposed to a client.
var ErrSwept = fmt.Errorf("%w, because it was collected as garbage", ErrNotExist)

// maxMark bounds the Mtime of a marked file, which is the time of the mark in seconds instead of
// nanoseconds. Earlier versions of the driver serve such a file like any other.
const maxMark = 1 << 40

// markOf returns when a record was marked, or the zero time.
func markOf(rec *format.Record) time.Time {
	if rec.Mtime <= condemnedMtime || rec.Mtime >= maxMark {
		return time.Time{}
	}
	return time.Unix(int64(rec.Mtime), 0)
}

// Modified returns when a file was written, even if a mark has replaced its Mtime.
func Modified(rec *format.Record) format.Timestamp {
	if rec.Mtime < maxMark {
		return rec.Timestamp.Step(0)
	}
	return rec.Mtime
}

func isSwept(rec *format.Record) bool {
	return rec != nil && !rec.Exists() && rec.Timestamp == rec.Timestamp.After()
}

// NeedsKeeping reports whether a collection may delete this version of the file.
func (i Info) NeedsKeeping() bool { return i.Condemned || !i.Marked.IsZero() }

// Mark marks this version of the file as garbage. It stays readable.
func (f *File) Mark(ctx context.Context) error {
	marked := *f.rec
	marked.Timestamp = min(marked.Timestamp+1, marked.Timestamp.After()-1)
	marked.Mtime = format.Timestamp(max(f.fs.opt.Now().Unix(), condemnedMtime+1))
	return f.fs.store.Write(kv.UseReserve(ctx), &marked)
}

// Keep makes the file survive the collections that have marked or condemned it so far. It fails
// with ErrNotExist if the file has been deleted.
func (f *File) Keep(ctx context.Context) error {
	fs, rec, p := f.fs, f.rec, f.rec.Name
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	return fs.store.Retry(ctx, "keep", p, func(ts format.Timestamp) error {
		if rec == nil {
			current, err := fs.Open(ctx, p)
			if err != nil {
				return errors.Unwrap(err) // Retry adds the path again.
			}
			rec = current.rec
		}
		base := rec
		rec = nil
		if !infoOf(base).NeedsKeeping() {
			return nil
		}
		kept := *base
		kept.Mtime = Modified(base)
		kept.Timestamp = base.Timestamp.Next() // It loses to a client's deletion.
		if isCondemned(base) {
			// Distribution's collector has fenced the directory, and may have left a tombstone
			// with a timestamp from its clock.
			kept.Timestamp = ts
			if err := fs.precede(base.Timestamp, ts, p); err != nil {
				return err
			}
			if err := fs.link(ctx, p, format.KindFile, kept.Size(), ts); err != nil {
				return err
			}
		}
		return fs.groups.Revive(ctx, &kept, base)
	})
}

// Sweep deletes this version of a marked file, and unlists it like Tidy. It returns false if some
// group has another version.
func (f *File) Sweep(ctx context.Context, parents int) (isGone bool, err error) {
	fs, rec := f.fs, f.rec
	ctx, cancel := fs.store.Detach(kv.Reclaim(ctx))
	defer cancel()
	if !rec.Content.Empty() {
		if err := fs.store.AddTrash(ctx, format.TrashEntry{Content: rec.Content, Paths: []string{rec.Name}}); err != nil {
			return false, pathError("sweep", rec.Name, err)
		}
	}
	ts := rec.Timestamp.After()
	err = fs.store.Remove(ctx, &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: rec.Name}, rec)
	if errors.Is(err, kv.ErrStale) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, fs.prune(ctx, rec.Name, ts, parents)
}

// Tidy unlists a deleted file, and up to the given number of parent directories if they are empty.
// It does nothing unless every group has the file's tombstone.
func (fs *FS) Tidy(ctx context.Context, p string, parents int) error {
	ctx = kv.Reclaim(ctx)
	rec, err := fs.store.Read(ctx, p)
	if err != nil {
		return err
	}
	if rec == nil || rec.Exists() {
		return nil
	}
	if isFinal, err := fs.store.Unanimous(ctx, rec); !isFinal {
		return err
	}
	return fs.prune(ctx, p, rec.Timestamp, parents)
}

// prune unlinks p at ts, and then its empty parents. It derives its timestamps from the journals,
// so that a collector's wrong clock cannot block later writers.
func (fs *FS) prune(ctx context.Context, p string, ts format.Timestamp, parents int) error {
	if err := fs.unlink(ctx, p, ts); err != nil {
		return err
	}
	if parents == 0 {
		return nil
	}
	d := fs.dir(path.Dir(p))
	if err := d.refreshAll(ctx); err != nil {
		return pathError("list", d.path, err)
	}
	entries, newest := d.entries()
	if len(entries) > 0 {
		return nil
	}
	listed, _, _ := fs.dir(path.Dir(d.path)).lookup(path.Base(d.path))
	fence := max(newest, listed.Timestamp)
	if err := fs.appendLog(ctx, d.path, fence, format.LogEntry{Type: format.EntryFence, Timestamp: fence}); err != nil {
		return err
	}
	if err := d.refreshAll(ctx); err != nil {
		return pathError("list", d.path, err)
	}
	if entries, _ = d.entries(); len(entries) > 0 {
		return nil
	}
	return fs.prune(ctx, d.path, fence, parents-1)
}
