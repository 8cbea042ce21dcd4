package driverfs

import (
	"cmp"
	"context"
	"path"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Put replaces a file atomically, and creates its directories. It continues after ctx is cancelled,
// for up to Options.Timeout.
func (fs *FS) Put(ctx context.Context, p string, data []byte) error {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	if len(data) > format.InlineLimit {
		return fs.putLarge(ctx, p, data)
	}
	return fs.store.Retry(ctx, "put", p, func(ts format.Timestamp) error {
		return fs.writeListed(ctx, &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: p, Inline: data})
	})
}

func (fs *FS) putLarge(ctx context.Context, p string, data []byte) error {
	w := fs.newWriter(ctx, p, nil)
	if _, err := w.Write(data); err != nil {
		w.abandon()
		return err
	}
	if err := w.Commit(ctx); err != nil {
		w.abandon()
		return err
	}
	return w.Close()
}

// writeListed adds a file to its directory and then writes the file's record. It fails unless the
// new record is newer than the existing record. Content that only the replaced record used goes to
// the trash.
func (fs *FS) writeListed(ctx context.Context, rec *format.Record) error {
	c, err := fs.appendLinks(ctx, rec.Name, rec.Kind(), rec.Size(), rec.Timestamp)
	if err != nil {
		return err
	}
	var old *format.Record
	err = together(func() error { return c.verify(ctx) }, func() (err error) {
		old, err = fs.groups.ReadRecord(ctx, rec.Name)
		return err
	})
	if err != nil {
		return err
	}
	if old != nil {
		if err := fs.precede(old.Timestamp, rec.Timestamp, rec.Name); err != nil {
			return err
		}
	}
	// Move the old content to the trash before writing the record, so that a crash leaves no
	// garbage. This is safe if the write fails, because emptying the trash checks whether a record
	// still needs the content.
	if lost := old.Without(&rec.Content); !lost.Empty() {
		if err := fs.store.AddTrash(ctx, format.TrashEntry{Timestamp: rec.Timestamp, Content: lost, Paths: []string{rec.Name}}); err != nil {
			return err
		}
	}
	err = together(append(c.upWrites(ctx), func() error { return fs.groups.WriteRecord(ctx, rec) })...)
	if err != nil {
		return err
	}
	if rec.Content.Empty() {
		return nil
	}
	// A concurrent writer may overwrite the file without having seen our record. It would then not
	// move rec.Content to the trash, and the content would leak. Every writer adds its directory
	// entry before it reads the old record, so such a writer's entry is visible by now. If there is
	// an entry newer than rec, move rec.Content to the trash here.
	d := fs.dir(path.Dir(rec.Name))
	if err := d.Refresh(ctx); err != nil {
		return err
	}
	if now, _, _ := d.lookup(path.Base(rec.Name)); now.Timestamp > rec.Timestamp {
		return fs.store.AddTrash(ctx, format.TrashEntry{Timestamp: now.Timestamp, Content: rec.Content, Paths: []string{rec.Name}})
	}
	return nil
}

// precede checks that the caller's write, at the timestamp ts, is newer than a timestamp that the
// caller has read from a record or journal. If it is not, precede advances the clock and returns
// kv.ErrStale, so that the caller retries with a newer timestamp.
func (fs *FS) precede(read, ts format.Timestamp, what string) error {
	if read < ts {
		return nil
	}
	return cmp.Or(fs.groups.Observe(read, what), kv.ErrStale)
}
