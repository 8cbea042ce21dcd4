package driverfs

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Writer writes a file. Its data is durable after Close, and readable after Commit. After Close,
// another Writer in any process can resume the file.
//
// All Writers of a store share one budget of memory; see store.ContentWriter.
type Writer struct {
	fs      *FS
	path    string
	started time.Time

	mu      sync.Mutex
	base    *format.Record // the record that this writer continues; nil if there is none yet
	content *store.ContentWriter
	flushed *flushed // nil while the writer accepts data
	size    int64
	attrs   map[string][]byte
	dirty   bool // the writer has changes that are not in the stored record yet
	state   writerState
}

// flushed is the result of store.ContentWriter.Flush, which can be called only once.
type flushed struct {
	content format.Content
	inline  []byte
	err     error
}

type writerState uint8

const (
	writerOpen writerState = iota
	writerClosed
	writerCommitted
	writerCancelled
)

var errWriterClosed = errors.New("writer is closed")

// newWriter returns a Writer whose waits for memory end with ctx.
func (fs *FS) newWriter(ctx context.Context, p string, base *format.Record) *Writer {
	w := &Writer{fs: fs, path: p, base: base, started: fs.opt.Now()}
	if base == nil {
		w.content = fs.store.NewWriter(ctx, p)
	} else {
		w.content = fs.store.ResumeWriter(ctx, base)
		w.size = base.Size()
		w.attrs = maps.Clone(base.Attrs)
	}
	fs.mu.Lock()
	fs.writers[p] = append(fs.writers[p], w)
	fs.mu.Unlock()
	return w
}

// Create creates an empty, unfinished file. If the path already has such a file, Create reuses it.
// The attributes of an existing file are kept.
func (fs *FS) Create(ctx context.Context, p string) (*Writer, error) {
	rec, err := fs.create(ctx, p)
	if err != nil {
		return nil, err
	}
	return fs.newWriter(ctx, p, rec), nil
}

func (fs *FS) create(ctx context.Context, p string) (*format.Record, error) {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	var rec *format.Record
	err := fs.store.Retry(ctx, "create", p, func(ts format.Timestamp) error {
		old, err := fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return err
		}
		if old.Exists() && old.State == format.StateOpen && old.Size() == 0 {
			rec = old
			return nil
		}
		rec = &format.Record{State: format.StateOpen, Timestamp: ts, Mtime: ts, Name: p}
		if old.Exists() {
			rec.Attrs = old.Attrs
		}
		return fs.writeListed(ctx, rec)
	})
	return rec, err
}

// Resume is like File.Resume. It fails with ErrNotExist if there is no such file.
func (fs *FS) Resume(ctx context.Context, p string) (*Writer, error) {
	f, err := fs.Lookup(ctx, p)
	if err != nil {
		return nil, err
	}
	return f.Resume(ctx), nil
}

// Resume returns a Writer that continues the file from where the last Writer closed it. The Writer
// stores nothing if the file has changed since the snapshot. A finished file becomes unfinished
// again if the Writer writes data and is closed without Commit.
func (f *File) Resume(ctx context.Context) *Writer { return f.fs.newWriter(ctx, f.rec.Name, f.rec) }

// Committed returns the file that a successful Commit has stored.
func (w *Writer) Committed() *File {
	w.mu.Lock()
	defer w.mu.Unlock()
	return &File{w.fs, w.base}
}

// StageAttrs passes attributes to the writers in this process that have the path p open, and
// reports whether there were any. Each writer stores the attributes when it next writes the file's
// record, in Close or Commit.
func (fs *FS) StageAttrs(p string, attrs map[string][]byte) (staged bool) {
	fs.mu.Lock()
	writers := slices.Clone(fs.writers[p])
	fs.mu.Unlock()
	for _, w := range writers {
		w.mu.Lock()
		if w.state == writerOpen { // the writer may have been closed in the meantime
			r := format.Record{Attrs: w.attrs}
			r.SetAttrs(attrs)
			w.attrs = r.Attrs
			staged = true
		}
		w.mu.Unlock()
	}
	return staged
}

// Size returns the length of the file in bytes, including buffered data.
func (w *Writer) Size() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.size
}

// Write buffers and sends p. It blocks while the storage or the memory budget is busy. If a chunk
// cannot be stored, a later Write may fail, and Commit and Close always do.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != writerOpen || w.flushed != nil {
		return 0, pathError("write", w.path, errWriterClosed)
	}
	n, err := w.content.Write(p)
	w.size += int64(n)
	w.dirty = w.dirty || n > 0
	if err != nil {
		return n, pathError("write", w.path, err)
	}
	return n, nil
}

// store makes the content durable, and writes the file's record. It fails with quorum.ErrConcurrent
// if another writer has continued the file in the meantime. The caller must hold w.mu.
func (w *Writer) store(ctx context.Context, op string, state format.State) error {
	if w.flushed == nil {
		content, inline, err := w.content.Flush(context.WithoutCancel(ctx)) // Each chunk has a timeout.
		w.flushed = &flushed{content, inline, err}
	}
	if w.flushed.err != nil {
		return w.flushed.err
	}
	if err := w.fs.store.CheckWriter(w.started); err != nil && !w.flushed.content.Empty() {
		return pathError(op, w.path, err)
	}
	ctx, cancel := w.fs.store.Detach(ctx)
	defer cancel()
	var rec *format.Record
	err := w.fs.store.Retry(ctx, op, w.path, func(ts format.Timestamp) error {
		rec = &format.Record{
			State: state, Timestamp: ts, Mtime: ts, Name: w.path,
			Content: w.flushed.content, Inline: w.flushed.inline, Attrs: maps.Clone(w.attrs),
		}
		if w.base == nil {
			return w.fs.writeListed(ctx, rec)
		}
		now, err := w.fs.groups.ReadRecord(ctx, w.path)
		switch {
		case err != nil:
			return err
		case !now.Exists():
			return ErrNotExist
		case !now.Same(w.base):
			return quorum.ErrConcurrent
		case len(w.attrs) > 0:
			// The file has attributes, so it is an upload. An upload's directory entry is never
			// updated, so write only the record. Advance its timestamp by the smallest step, so
			// that a concurrent deletion wins over this write.
			rec.Timestamp = now.Timestamp.Next()
			return w.fs.groups.WriteRecord(ctx, rec)
		}
		return w.fs.writeListed(ctx, rec)
	})
	if err != nil {
		return err
	}
	w.base, w.dirty = rec, false
	return nil
}

// Close makes the data durable, unless Commit has already done so. It may be called repeatedly.
func (w *Writer) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != writerOpen {
		return nil
	}
	defer w.release(writerClosed)
	if !w.dirty {
		return nil
	}
	err := w.store(context.Background(), "close", format.StateOpen)
	if err != nil {
		w.content.Abandon()
	}
	return err
}

// Commit makes the file readable.
func (w *Writer) Commit(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != writerOpen {
		return pathError("commit", w.path, errWriterClosed)
	}
	if err := w.store(ctx, "commit", format.StateLive); err != nil {
		return err
	}
	w.release(writerCommitted)
	return nil
}

// Cancel removes the file and its content, unless another writer has changed the file since. It may
// be called repeatedly and at any time, even after Close and Commit, and on a full disk.
func (w *Writer) Cancel(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == writerCancelled {
		return nil
	}
	if w.state == writerOpen {
		w.release(writerClosed)
		w.content.Abandon()
	}
	w.state = writerCancelled
	ctx, cancel := w.fs.store.Detach(kv.UseReserve(ctx)) // The read may have to repair a replica.
	defer cancel()
	rec, err := w.fs.groups.ReadRecord(ctx, w.path)
	if err != nil {
		return pathError("cancel", w.path, err)
	}
	if !rec.Exists() || w.base == nil || rec.Sum() != w.base.Sum() {
		return nil
	}
	err = w.fs.Delete(ctx, w.path)
	if errors.Is(err, ErrNotExist) {
		return nil
	}
	return err
}

// abandon cancels a writer that has not stored a record. The writer's chunks go to the trash.
func (w *Writer) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.release(writerCancelled)
	w.content.Abandon()
}

// release removes w from the open writers. The caller must hold w.mu.
func (w *Writer) release(state writerState) {
	if w.state == writerOpen {
		w.fs.mu.Lock()
		list := slices.DeleteFunc(w.fs.writers[w.path], func(o *Writer) bool { return o == w })
		w.fs.writers[w.path] = list
		if len(list) == 0 {
			delete(w.fs.writers, w.path)
		}
		w.fs.mu.Unlock()
	}
	w.state = state
}

var _ io.WriteCloser = (*Writer)(nil)
