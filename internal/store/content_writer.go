package store

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// ContentWriter stores content that a record will name. Its buffer is part of the
// memory that all writers share, Options.WriteMemory, in segments of 64 KiB. One writer has at most
// Options.ChunkSize × (1 + Options.ChunksInFlight) of it. It is used by one
// goroutine.
//
// A writer that waits, for its client or for memory, does not keep what it
// holds: it sends it as a chunk that is shorter than others, and keeps one
// segment at most. Its chunks get smaller each time, and larger again after
// many whole ones, so that neither chunks nor extents become too many.
type ContentWriter struct {
	// Sum, if set before the first byte is written, gets every byte.
	Sum hash.Hash

	store  *Store
	name   string          // of the record that the content is sent for
	ctx    context.Context // ends the wait for memory
	slot   chan struct{}
	begun  time.Time
	base   format.Content // continued; it stays part of the content
	inline []byte         // of base, until it is in the first segment

	mu       sync.Mutex      // guards what follows: the timer for stalls sends, too
	own      []format.Extent // what this writer has sent
	open     bool            // the last of own is still growing
	intent   *sendIntent     // for that, or for the next one; nil: none yet
	chunk    int             // length of the chunks of the next extent
	whole    int             // chunks of that length, in a row
	segs     []*segment
	moved    time.Time   // when bytes came last
	watch    *time.Timer // nil: never needed
	watching bool
	ended    bool

	pending  sync.WaitGroup // chunks that are not durable
	starting sync.WaitGroup // of them, those that a record must not name yet
	flushed  bool           // a record may name the content
	errOnce  sync.Once
	failed   chan struct{}
	err      error
}

// segment is a part of a chunk: one block.
type segment struct {
	b   [format.BlockSize]byte
	n   int
	sum uint32 // of b[:n]
}

var segments = sync.Pool{New: func() any { return new(segment) }}

func (s *segment) data() []byte { return s.b[:s.n] }
func (s *segment) free() []byte { return s.b[s.n:] }
func (s *segment) full() bool   { return s.n == len(s.b) }

// take counts n bytes that were put into the free part. They are summed immediately,
// while they are in the processor's cache.
func (s *segment) take(n int) {
	s.sum = format.BlockSum(s.sum, s.free()[:n])
	s.n += n
}

const (
	// writeStall is how long a client may send nothing before the buffer is stored.
	writeStall = 2 * time.Second
	// writePatience is how long a writer that holds something waits for more
	// memory before it sends that, and writeBusy how long one that holds
	// nothing does before it gives up.
	writePatience = 100 * time.Millisecond
	writeBusy     = 30 * time.Second
	// manyWhole chunks in a row let the next extent have longer ones.
	manyWhole = 16
	// maxExtents bounds the extents of one writer. The last has chunks of one
	// segment, which need not be cut.
	maxExtents = 64
	// maxWriting bounds the life of a writer that has sent content. Until its
	// record is written, only its age distinguishes that content from garbage:
	// see MinContentGrace.
	maxWriting = MinContentGrace - timescale.Hour
)

// CheckWriter returns an error for a writer that began so long ago that the
// content it has sent may be removed before a record names it.
func (s *Store) CheckWriter(begun time.Time) error {
	if s.opt.Now().Sub(begun) > maxWriting {
		return errTooLong
	}
	return nil
}

// NewWriter begins content for the record with a name. The end of ctx ends its
// wait for memory.
func (s *Store) NewWriter(ctx context.Context, name string) *ContentWriter {
	return &ContentWriter{
		store: s, name: name, ctx: ctx, begun: s.opt.Now(),
		slot:   make(chan struct{}, s.opt.ChunksInFlight),
		failed: make(chan struct{}),
		chunk:  s.wholeChunk(),
		base:   format.Content{ID: format.NewContentID()},
	}
}

// wholeChunk is the length of a chunk, in whole segments.
func (s *Store) wholeChunk() int { return s.opt.ChunkSize / format.BlockSize * format.BlockSize }

// ResumeWriter continues after the content of rec.
func (s *Store) ResumeWriter(ctx context.Context, rec *format.Record) *ContentWriter {
	w := s.NewWriter(ctx, rec.Name)
	if rec.Content.ID != (format.ContentID{}) {
		w.base = format.Content{ID: rec.Content.ID, Extents: slices.Clone(rec.Content.Extents)}
	}
	w.inline = rec.Inline
	return w
}

// ID returns the id of the content.
func (w *ContentWriter) ID() format.ContentID { return w.base.ID }

// held returns how many bytes are in memory and not being sent.
func (w *ContentWriter) held() (n int) {
	for _, s := range w.segs {
		n += s.n
	}
	return n
}

// ReadFrom takes everything from r, without a copy between. When r fails, the
// bytes before the failure are taken nevertheless.
func (w *ContentWriter) ReadFrom(r io.Reader) (n int64, err error) {
	for {
		free, err := w.room()
		if err != nil {
			return n, err
		}
		k, err := r.Read(free)
		w.take(free[:k])
		n += int64(k)
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// Write takes p. It waits while Options.ChunksInFlight chunks are being sent,
// and for memory, which can fail with ErrBusy. A chunk that could not be stored
// fails every later call.
func (w *ContentWriter) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		free, err := w.room()
		if err != nil {
			return n, err
		}
		k := copy(free, p)
		w.take(free[:k])
		n, p = n+k, p[k:]
	}
	return n, nil
}

// take counts what was put into the free part of the last segment.
func (w *ContentWriter) take(b []byte) {
	if w.Sum != nil {
		_, _ = w.Sum.Write(b) // never fails, says package hash
	}
	w.mu.Lock()
	w.segs[len(w.segs)-1].take(len(b))
	w.moved = time.Now()
	w.mu.Unlock()
}

// room returns free memory for the next bytes. It waits with the lock held: only the
// timer for stalls wants that, and tries again.
func (w *ContentWriter) room() ([]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.segs) == 0 || w.segs[len(w.segs)-1].full() {
		if w.held() >= w.chunk {
			if err := w.send(); err != nil {
				return nil, err
			}
			if w.whole++; w.whole >= manyWhole && w.chunk < w.store.wholeChunk() && len(w.own) < maxExtents {
				w.whole, w.open, w.intent, w.chunk = 0, false, nil, min(4*w.chunk, w.store.wholeChunk())
			}
		}
		if len(w.segs) == 0 {
			w.awaitMemory()
		}
		if err := w.lend(); err != nil {
			return nil, err
		}
		s := segments.Get().(*segment)
		s.n, s.sum = 0, 0
		s.take(copy(s.free(), w.inline))
		w.inline = nil
		w.segs = append(w.segs, s)
		if len(w.segs) > 1 && w.intent == nil { // a record does not hold it: there will be a chunk
			w.logIntent(format.NewContentID(), firstSent)
		}
		if len(w.segs) > 1 && !w.watching {
			w.watching = true
			if w.watch == nil {
				w.watch = time.AfterFunc(writeStall, w.stalled)
			}
			w.watch.Reset(writeStall) // also a new one: stalled uses it without the lock
		}
	}
	return w.segs[len(w.segs)-1].free(), nil
}

// awaitMemory waits until the last chunk has given its memory back, if a node in this
// process takes it and writers hold two chunks or more. That takes a moment, and memory
// that was just used is in the processor's cache: fresh memory costs page faults.
func (w *ContentWriter) awaitMemory() {
	if s := w.store; s.local.Load() && s.writes.used.Load() >= int64(2*s.wholeChunk()) {
		w.starting.Wait() // which ends in bounded time
	}
}

// lend waits for the memory of one segment. Called with w.mu held, as
// everything down to cut.
func (w *ContentWriter) lend() error {
	const n = format.BlockSize
	m := w.store.writes
	if m.try(n) {
		return nil
	}
	ok, err := m.wait(w.ctx, n, writePatience)
	if !ok && err == nil && len(w.segs) > 0 {
		err = w.cut() // otherwise all would wait for each other
	}
	if !ok && err == nil {
		ok, err = m.wait(w.ctx, n, writeBusy)
	}
	if !ok && err == nil {
		err = fmt.Errorf("%w for %v", ErrBusy, writeBusy)
	}
	return err
}

// send starts to send what is held as the next chunk.
func (w *ContentWriter) send() error {
	select {
	case <-w.failed:
		return w.err
	case w.slot <- struct{}{}: // every chunk in flight ends in bounded time
	}
	if w.intent == nil {
		w.logIntent(format.NewContentID(), firstSent)
	}
	if !w.open {
		w.own = append(w.own, format.Extent{ID: w.intent.extent, Chunk: uint32(w.chunk)})
		w.open = true
	}
	e := &w.own[len(w.own)-1]
	id, n, segs, size := e.ID, e.Chunks(), w.segs, w.held()
	if n == w.intent.chunks {
		w.logIntent(id, moreSent*n)
	}
	intent := w.intent
	e.Size += uint64(size)
	w.segs = nil
	ts := w.store.clock.Next()
	w.starting.Add(1)
	w.pending.Go(func() {
		started := sync.OnceFunc(w.starting.Done)
		defer func() {
			started() // after an error is known
			<-w.slot
		}()
		parts := make([][]byte, 0, len(segs)+1)
		parts = append(parts, make([]byte, format.ChunkDataAt(size)))
		sums := make([]uint32, 0, len(segs))
		for _, s := range segs {
			if s.n > 0 {
				parts, sums = append(parts, s.data()), append(sums, s.sum)
			}
		}
		format.SealChunkSums(parts[0], id, w.base.ID, n, w.name, size, sums)
		<-intent.logged // which ends in bounded time
		ctx, cancel := context.WithTimeout(context.Background(), w.store.opt.Timeout)
		defer cancel()
		err := intent.err
		if err != nil {
			w.giveBack(segs)
		} else {
			var wait func(context.Context) error
			wait, err = w.store.groups.StartChunk(ctx, id, n, parts, w.name, ts, func() { w.giveBack(segs) })
			if err == nil {
				started()
				if w.store.local.Store(wait != nil); wait != nil {
					err = wait(ctx)
				}
			}
		}
		if err != nil {
			w.errOnce.Do(func() {
				w.err = err
				close(w.failed)
			})
		}
	})
	return nil
}

func (w *ContentWriter) giveBack(segs []*segment) {
	for _, s := range segs {
		segments.Put(s)
		w.store.writes.give(format.BlockSize)
	}
}

// cut sends what is held, whole segments, though it is no whole chunk.
func (w *ContentWriter) cut() error {
	whole := w.held() == w.chunk
	if err := w.send(); err != nil || whole {
		return err
	}
	w.open, w.intent, w.whole = false, nil, 0
	if w.chunk = max(format.BlockSize, w.chunk/4/format.BlockSize*format.BlockSize); len(w.own) >= maxExtents-1 {
		w.chunk = format.BlockSize
	}
	return nil
}

// stalled runs when the client may have stalled: it sends all but the segment
// that is being filled.
func (w *ContentWriter) stalled() {
	if !w.mu.TryLock() { // it is active, or waits for memory
		w.watch.Reset(writeStall)
		return
	}
	defer w.mu.Unlock()
	w.watching = false
	if w.ended || len(w.segs) < 2 {
		return
	}
	if left := writeStall - time.Since(w.moved); left > 0 {
		w.watching = true
		w.watch.Reset(left)
		return
	}
	last := len(w.segs) - 1
	filling := w.segs[last]
	w.segs = w.segs[:last:last]
	if err := w.cut(); err != nil { // the next call returns it, too
		w.giveBack(w.segs)
	}
	w.segs = []*segment{filling}
}

// end stops the timer.
func (w *ContentWriter) end() {
	w.ended = true
	if w.watch != nil {
		w.watch.Stop()
	}
}

// Flush makes everything durable but the last bytes, at most
// format.InlineLimit of them, which it returns for the record. It ends the
// writer: its memory is given back.
func (w *ContentWriter) Flush(ctx context.Context) (c format.Content, inline []byte, err error) {
	if c, inline, err = w.Start(ctx); err == nil {
		err = w.Wait()
	}
	if err != nil {
		w.flushed = false
		return format.Content{}, nil, err
	}
	return c, inline, nil
}

// Start is Flush without the wait for the disk, which the record can share: it can be
// written immediately, but must not be acknowledged before Wait has returned nil.
func (w *ContentWriter) Start(ctx context.Context) (c format.Content, inline []byte, err error) {
	defer w.release()
	w.mu.Lock()
	w.end()
	if w.held() > format.InlineLimit {
		err = w.send()
	}
	w.mu.Unlock()
	if err != nil {
		return c, nil, pathError("write", w.name, err)
	}
	w.starting.Wait()
	select {
	case <-w.failed:
		return c, nil, pathError("write", w.name, w.err)
	default:
	}
	if ctx.Err() != nil {
		return c, nil, pathError("write", w.name, context.Cause(ctx))
	}
	if len(w.own) > 0 {
		if err := w.store.CheckWriter(w.begun); err != nil {
			return c, nil, pathError("write", w.name, err)
		}
	}
	inline = slices.Clone(w.inline)
	for _, s := range w.segs {
		inline = append(inline, s.data()...)
	}
	c = format.Content{ID: w.base.ID, Extents: slices.Concat(w.base.Extents, w.own)}
	if c.Empty() {
		c.ID = format.ContentID{}
	}
	w.flushed = true
	return c, inline, nil
}

// Wait returns when the content that Start has returned is durable.
func (w *ContentWriter) Wait() error {
	w.pending.Wait() // every chunk in flight ends in bounded time
	select {
	case <-w.failed:
		return pathError("write", w.name, w.err)
	default:
		return nil
	}
}

// release returns the memory.
func (w *ContentWriter) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end()
	w.giveBack(w.segs)
	w.segs = nil
}

// Abandon gives what this writer sent to the trash. A record may name it after
// all, when a write that was not acknowledged got through: emptying the trash
// checks that.
func (w *ContentWriter) Abandon() {
	w.release()
	w.pending.Wait()
	if len(w.own) == 0 {
		return
	}
	ctx, cancel := w.store.Detach(replica.UseReserve(context.Background()))
	defer cancel()
	lost := format.Content{ID: w.base.ID, Extents: w.own}
	err := w.store.AddTrash(ctx, format.TrashEntry{Timestamp: w.store.clock.Next(), Content: lost, Paths: []string{w.name}})
	if err != nil {
		w.store.groups.Warn("trash", "could not note content for removal; it stays as garbage", "record", w.name, "error", err)
		return
	}
	select {
	case <-w.failed:
		if !w.flushed { // no record can name it
			_ = w.store.removeContent(ctx, w.own) // or the trash does it
		}
	default:
	}
}
