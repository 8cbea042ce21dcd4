package driverfs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Writer writes a file. Its data is durable after Close, and readable after Commit. After Close,
// another Writer in any process can resume the file.
//
// A Writer holds up to Options.ChunksInFlight + 1 chunks of Options.ChunkSize bytes in memory.
type Writer struct {
	fs       *FS
	path     string
	inFlight chan struct{} // one slot for each chunk in flight

	mu      sync.Mutex
	started time.Time
	base    *format.Record // the record that this writer continues; nil if there is none yet
	data    format.Content // the chunks that the file already had when the writer was opened
	sent    format.Extent  // the chunks that this writer has sent
	covered int            // the number of chunks in sent that a send intent covers
	buf     *buffer
	tail    int64 // the length of buf's data when buf was returned to the pool; Size still counts it
	attrs   map[string][]byte
	dirty   bool // the writer has changes that are not in the stored record yet
	state   writerState

	pending sync.WaitGroup // chunks in flight
	errOnce sync.Once
	failed  chan struct{}
	err     error // the error of the first failed chunk; set before "failed" is closed
}

type writerState uint8

const (
	writerOpen writerState = iota
	writerClosed
	writerCommitted
	writerCancelled
)

var errWriterClosed = errors.New("writer is closed")

func (fs *FS) newWriter(p string, base *format.Record) *Writer {
	w := &Writer{
		fs: fs, path: p, base: base, started: fs.opt.Now(),
		inFlight: make(chan struct{}, fs.opt.ChunksInFlight),
		failed:   make(chan struct{}),
		sent:     format.Extent{ID: format.NewContentID(), Chunk: uint32(fs.opt.ChunkSize)},
	}
	w.data.ID = format.NewContentID()
	if base != nil {
		w.data = format.Content{ID: base.Content.ID, Extents: slices.Clone(base.Content.Extents)}
		if w.data.ID == (format.ContentID{}) {
			w.data.ID = format.NewContentID()
		}
		w.attrs = maps.Clone(base.Attrs)
		w.buf = fs.buffers.get(len(base.Inline))
		w.buf.n = copy(w.buf.free(), base.Inline)
	}
	fs.mu.Lock()
	fs.writers[p] = append(fs.writers[p], w)
	fs.mu.Unlock()
	return w
}

// Create creates an empty, unfinished file. If the path already has such a file, Create reuses it.
// The attributes of an existing file are kept.
func (fs *FS) Create(ctx context.Context, p string) (*Writer, error) {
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
	if err != nil {
		return nil, err
	}
	return fs.newWriter(p, rec), nil
}

// Resume is like File.Resume. It fails with ErrNotExist if there is no such file.
func (fs *FS) Resume(ctx context.Context, p string) (*Writer, error) {
	f, err := fs.Lookup(ctx, p)
	if err != nil {
		return nil, err
	}
	return f.Resume(), nil
}

// Resume returns a Writer that continues the file from where the last Writer closed it. The Writer
// stores nothing if the file has changed since the snapshot. A finished file becomes unfinished
// again if the Writer writes data and is closed without Commit.
func (f *File) Resume() *Writer { return f.fs.newWriter(f.rec.Name, f.rec) }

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
	return w.size()
}

func (w *Writer) size() int64 {
	n := int64(w.data.Size()) + int64(w.sent.Size) + w.tail
	if w.buf != nil {
		n += int64(w.buf.n)
	}
	return n
}

// Write buffers and sends p. It blocks while Options.ChunksInFlight chunks are in flight. After a
// chunk has failed, all calls fail.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != writerOpen {
		return 0, pathError("write", w.path, errWriterClosed)
	}
	n := 0
	for len(p) > 0 {
		for w.buf == nil || len(w.buf.free()) == 0 {
			if err := w.growOrSend(len(p)); err != nil {
				return n, pathError("write", w.path, err)
			}
		}
		k := copy(w.buf.free(), p)
		w.buf.n += k
		w.dirty = true
		n, p = n+k, p[k:]
	}
	return n, nil
}

// growOrSend makes space for more data in the buffer. It switches to a larger buffer or, if the
// buffer already holds a whole chunk, sends that chunk. This method and the unexported methods
// below require w.mu to be held.
func (w *Writer) growOrSend(n int) error {
	switch {
	case w.buf == nil:
		w.buf = w.fs.buffers.get(n)
	case w.buf.n < w.fs.opt.ChunkSize:
		bigger := w.fs.buffers.get(w.buf.n + max(n, w.buf.n))
		bigger.n = copy(bigger.free(), w.buf.data())
		w.fs.buffers.put(w.buf)
		w.buf = bigger
	default:
		return w.send()
	}
	return nil
}

// send sends the buffer as the next chunk, in the background.
func (w *Writer) send() error {
	if err := w.coverNextChunk(); err != nil {
		return err
	}
	select {
	case <-w.failed:
		return w.err
	case w.inFlight <- struct{}{}: // this cannot block forever, because every chunk write has a time limit
	}
	buf, n := w.buf, w.sent.Chunks()
	w.sent.Size += uint64(buf.n)
	w.buf = nil
	ts := w.fs.clock.Next()
	w.pending.Add(1)
	go func() {
		defer w.pending.Done()
		defer func() { <-w.inFlight }()
		ctx, cancel := context.WithTimeout(context.Background(), w.fs.opt.Timeout)
		defer cancel()
		sealed := buf.seal(w.sent.ID, w.data.ID, n, w.path)
		if err := w.fs.groups.WriteChunk(ctx, w.sent.ID, n, [][]byte{sealed}, w.path, ts, func() { w.fs.buffers.put(buf) }); err != nil {
			w.fail(err)
		}
	}()
	return nil
}

// coverNextChunk logs a send intent if the next chunk needs one, so that the trash removes the
// chunk after a crash.
func (w *Writer) coverNextChunk() (err error) {
	if w.sent.Chunks() < w.covered {
		return nil
	}
	ctx, cancel := w.fs.store.Detach(context.Background())
	defer cancel()
	w.covered, err = w.fs.store.LogSendIntent(ctx, w.path, w.data.ID, w.sent.ID, w.covered)
	if err != nil {
		w.fail(err)
	}
	return err
}

func (w *Writer) fail(err error) {
	w.errOnce.Do(func() {
		w.err = err
		close(w.failed)
	})
}

// flush waits until all chunks are durable. It returns the remaining bytes, which the caller stores
// inline in the record.
func (w *Writer) flush() (inline []byte, err error) {
	if w.buf != nil && w.buf.n > format.InlineLimit {
		if err := w.send(); err != nil {
			return nil, err
		}
	}
	w.pending.Wait()
	select {
	case <-w.failed:
		return nil, w.err
	default:
	}
	if w.buf != nil {
		inline = bytes.Clone(w.buf.data())
	}
	return inline, nil
}

// store writes the file's record. It fails with quorum.ErrConcurrent if another writer has
// continued the file in the meantime.
func (w *Writer) store(ctx context.Context, op string, state format.State) error {
	inline, err := w.flush()
	if err != nil {
		return pathError(op, w.path, err)
	}
	data := w.data
	if w.sent.Size > 0 {
		if err := w.fs.store.CheckWriter(w.started); err != nil {
			return pathError(op, w.path, err)
		}
		data.Extents = append(slices.Clone(data.Extents), w.sent)
	}
	var rec *format.Record
	err = w.fs.store.Retry(ctx, op, w.path, func(ts format.Timestamp) error {
		rec = &format.Record{
			State: state, Timestamp: ts, Mtime: ts, Name: w.path,
			Content: data, Inline: inline, Attrs: maps.Clone(w.attrs),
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
	ctx, cancel := w.fs.store.Detach(context.Background())
	defer cancel()
	err := w.store(ctx, "close", format.StateOpen)
	if err != nil && w.sent.Size > 0 {
		w.discardSent(ctx)
	}
	return err
}

// Commit makes the file readable.
func (w *Writer) Commit(ctx context.Context) error {
	ctx, cancel := w.fs.store.Detach(ctx)
	defer cancel()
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
// be called repeatedly and at any time, even after Close and Commit.
func (w *Writer) Cancel(ctx context.Context) error {
	ctx, cancel := w.fs.store.Detach(ctx)
	defer cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == writerCancelled {
		return nil
	}
	if w.state == writerOpen {
		w.release(writerClosed)
		if w.sent.Size > 0 {
			if err := w.trashSent(ctx); err != nil {
				return pathError("cancel", w.path, err)
			}
		}
	}
	w.state = writerCancelled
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
	ctx, cancel := w.fs.store.Detach(context.Background())
	defer cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.release(writerCancelled)
	w.discardSent(ctx)
}

// discardSent adds this writer's chunks (w.sent) to the trash. A record may refer to them after
// all, because a write that seemed to fail may have taken effect. That is safe, because emptying
// the trash checks for such records.
func (w *Writer) discardSent(ctx context.Context) {
	if err := w.trashSent(ctx); err != nil {
		w.fs.groups.Warn("trash", "cannot discard content", "path", w.path, "error", err)
	}
}

func (w *Writer) trashSent(ctx context.Context) error {
	w.pending.Wait()
	return w.fs.store.AddTrash(ctx, format.TrashEntry{
		Timestamp: w.fs.clock.Next(),
		Content:   format.Content{ID: w.data.ID, Extents: []format.Extent{w.sent}},
		Paths:     []string{w.path},
	})
}

// release returns the buffer to the pool, and removes w from the open writers.
func (w *Writer) release(state writerState) {
	if w.state == writerOpen {
		w.pending.Wait()
		w.fs.mu.Lock()
		list := slices.DeleteFunc(w.fs.writers[w.path], func(o *Writer) bool { return o == w })
		w.fs.writers[w.path] = list
		if len(list) == 0 {
			delete(w.fs.writers, w.path)
		}
		w.fs.mu.Unlock()
	}
	if w.buf != nil {
		w.tail = int64(w.buf.n)
		w.fs.buffers.put(w.buf)
		w.buf = nil
	}
	w.state = state
}

var _ io.WriteCloser = (*Writer)(nil)
