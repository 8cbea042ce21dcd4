package store

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// ContentWriter stores a stream as chunks, which a record then references. It buffers data in
// segments of 64 KiB, taken from the memory budget that all writers share (Options.WriteMemory).
// One writer uses at most Options.ChunkSize × (1 + Options.ChunksInFlight) bytes. It is not safe
// for concurrent use.
//
// A writer frees its buffer while it waits for a slow client or for memory. It sends the buffered
// data early, as a short chunk, and keeps at most one segment.
//
// A short chunk ends the current extent, because only the last chunk of an extent may be short (see
// format.Extent). To avoid creating many extents, the writer then reduces its chunk size: a smaller
// chunk is more likely to be full before the next wait. The size grows again after growAfter
// consecutive full chunks, so that the writer does not create many small chunks.
type ContentWriter struct {
	// Sum is an optional hash that receives every byte written. It must be set before the first
	// write. The hash is updated in the background, so the caller must not use it until Start or
	// Flush has returned.
	Sum hash.Hash

	store  *Records
	name   string          // name of the record that will reference the content
	ctx    context.Context // ends a wait for buffer memory when it is canceled
	slot   chan struct{}
	begun  time.Time
	base   format.Content // existing content that a resumed writer appends to
	inline []byte         // the inline content of the record passed to ResumeWriter, until it is copied to the buffer

	mu      sync.Mutex      // guards the fields below, because the stall timer also sends chunks
	extents []format.Extent // extents that this writer has sent
	open    bool            // true while chunks can still be added to the last extent
	// intent is the trash entry that gets the current extent's chunks removed if this process
	// crashes (see send_intent.go). It is reset to nil when an extent ends, and logIntent sets it
	// before the first chunk of the next extent is sent.
	intent     *sendIntent
	chunk      int // chunk size of the current or next extent, in bytes
	fullChunks int // number of consecutive full chunks that were sent; see growAfter
	segs       []*segment
	hashing    hashQueue
	previous   hashQueue   // a copy of the field "hashing" from when the previous chunk was sent; see awaitHashing
	lastWrite  time.Time   // when the client last sent data
	stallTimer *time.Timer // sends the buffered data if the client stalls; nil until needed
	timerArmed bool
	ended      bool

	pending  sync.WaitGroup // counts the chunks that are not durable yet
	starting sync.WaitGroup // counts the chunks that are still being sent; a record must not reference them yet
	flushed  bool           // true once Start or Flush has returned the content, so a record may reference it
	errOnce  sync.Once
	failed   chan struct{}
	err      error
}

// segment is a 64 KiB piece of a ContentWriter's buffer. It holds one checksummed block of a chunk.
type segment struct {
	// b is a separate allocation, because Go would round a segment that includes it up to 72 KiB.
	b      *[format.BlockSize]byte
	n      int
	sum    uint32 // checksum of b[:n]
	hashed int    // length of the prefix that is hashed or queued for hashing
}

var segments = sync.Pool{New: func() any { return &segment{b: new([format.BlockSize]byte)} }}

func (s *segment) data() []byte { return s.b[:s.n] }
func (s *segment) free() []byte { return s.b[s.n:] }
func (s *segment) full() bool   { return s.n == len(s.b) }

// commit extends the segment by n bytes, which the caller has already copied to s.free(). It
// computes the checksum of these bytes immediately, while they are in the CPU cache.
func (s *segment) commit(n int) {
	s.sum = format.BlockSum(s.sum, s.free()[:n])
	s.n += n
}

const (
	// writeStall is how long a client may be idle before the writer sends the buffered data to the
	// storage, to free the memory.
	writeStall = 2 * time.Second
	// shortMemoryWait is how long a writer waits for more memory before it frees its own buffer by
	// sending an incomplete chunk. memoryTimeout is how long the writer continues to wait after
	// that, before it fails with ErrBusy.
	shortMemoryWait = 100 * time.Millisecond
	memoryTimeout   = 30 * time.Second
	// growAfter is the number of consecutive full chunks after which a writer that has reduced its
	// chunk size raises the size again.
	growAfter = 16
	// maxExtents is the maximum number of extents that one writer creates. The last permitted
	// extent must not be ended early by a short chunk. It therefore uses chunks of a single
	// segment: the writer sends only full segments early, so each of these chunks is full.
	maxExtents = 64
	// maxWriting is the maximum time for which a writer that has sent chunks may run. Until the
	// record is written, nothing references these chunks, and garbage collection spares them only
	// because they are younger than MinContentGrace.
	maxWriting = MinContentGrace - timescale.Hour
)

// CheckWriter returns an error if a writer has been running so long that its chunks might be
// garbage collected before a record references them.
func (s *Records) CheckWriter(writerStart time.Time) error {
	if s.opt.Now().Sub(writerStart) > maxWriting {
		return errTooLong
	}
	return nil
}

// NewWriter returns a ContentWriter that stores new content for the named record. Canceling ctx
// interrupts the writer when it waits for memory.
func (s *Records) NewWriter(ctx context.Context, name string) *ContentWriter {
	return &ContentWriter{
		store: s, name: name, ctx: ctx, begun: s.opt.Now(),
		slot:   make(chan struct{}, s.opt.ChunksInFlight),
		failed: make(chan struct{}),
		chunk:  s.maxChunk(),
		base:   format.Content{ID: format.NewContentID()},
	}
}

// maxChunk returns Options.ChunkSize, rounded down to a multiple of the block size.
func (s *Records) maxChunk() int { return s.opt.ChunkSize / format.BlockSize * format.BlockSize }

// ResumeWriter returns a writer that appends to the content of rec.
func (s *Records) ResumeWriter(ctx context.Context, rec *format.Record) *ContentWriter {
	w := s.NewWriter(ctx, rec.Name)
	if rec.Content.ID != (format.ContentID{}) {
		w.base = format.Content{ID: rec.Content.ID, Extents: slices.Clone(rec.Content.Extents)}
	}
	w.inline = rec.Inline
	return w
}

// ID returns the ID of the content that the writer stores.
func (w *ContentWriter) ID() format.ContentID { return w.base.ID }

// buffered returns the number of bytes that have not been sent yet.
func (w *ContentWriter) buffered() (n int) {
	for _, s := range w.segs {
		n += s.n
	}
	return n
}

// ReadFrom implements io.ReaderFrom, reading directly into the buffer. If r fails, the bytes that
// it returned before the error are kept.
func (w *ContentWriter) ReadFrom(r io.Reader) (n int64, err error) {
	for {
		free, err := w.freeSpace()
		if err != nil {
			return n, err
		}
		k, err := r.Read(free)
		w.commit(k)
		n += int64(k)
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// Write implements io.Writer. It blocks while Options.ChunksInFlight chunks are being sent. It also
// blocks while no buffer memory is free, and fails with ErrBusy if that takes too long.
//
// Chunks are stored in the background. If one fails, a later Write may return the error, and Flush
// always does.
func (w *ContentWriter) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		free, err := w.freeSpace()
		if err != nil {
			return n, err
		}
		k := copy(free, p)
		w.commit(k)
		n, p = n+k, p[k:]
	}
	return n, nil
}

// commit adds n bytes to the buffer. The caller has already copied these bytes to the slice that
// freeSpace returned.
func (w *ContentWriter) commit(n int) {
	w.mu.Lock()
	w.segs[len(w.segs)-1].commit(n)
	w.lastWrite = time.Now()
	w.mu.Unlock()
}

// freeSpace returns the unused buffer space into which the next bytes can be written. It may block
// while it holds w.mu. That is safe, because the only other user of the lock is the stall timer,
// which does not wait for the lock but retries later.
func (w *ContentWriter) freeSpace() ([]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.segs) == 0 || w.segs[len(w.segs)-1].full() {
		if w.buffered() >= w.chunk {
			if err := w.send(); err != nil {
				return nil, err
			}
			w.fullChunks++
			if w.fullChunks >= growAfter && w.chunk < w.store.maxChunk() && len(w.extents) < maxExtents {
				w.fullChunks = 0
				w.open = false
				w.intent = nil
				w.chunk = min(4*w.chunk, w.store.maxChunk())
			}
		}
		if len(w.segs) == 0 {
			w.awaitMemory()
		} else if len(w.segs)%hashBatch == 0 {
			w.hashing.add(w.Sum, w.segs[len(w.segs)-hashBatch:])
		}
		if err := w.acquireSegment(); err != nil {
			return nil, err
		}
		s := segments.Get().(*segment)
		s.n, s.sum = 0, 0
		s.commit(copy(s.free(), w.inline))
		s.hashed, w.inline = s.n, nil // w.Sum already includes the inline data
		w.segs = append(w.segs, s)
		if len(w.segs) > 1 && w.intent == nil { // the content is too large to store inline, so a chunk will be sent
			w.logIntent(format.NewContentID(), firstIntentChunks)
		}
		if len(w.segs) > 1 && !w.timerArmed {
			w.timerArmed = true
			if w.stallTimer == nil {
				w.stallTimer = time.AfterFunc(writeStall, w.stalled)
			}
			// Reset even a new timer, to avoid a data race. The callback reads w.stallTimer without
			// the lock, and Reset orders that read after the assignment above.
			w.stallTimer.Reset(writeStall)
		}
	}
	return w.segs[len(w.segs)-1].free(), nil
}

// awaitMemory waits until the writer's earlier chunks have released their buffers, so that the next
// chunk can reuse one. Reusing a buffer that is in the CPU cache is cheaper than the page faults of
// newly allocated memory. A writer waits only for its own chunks, so no client can delay another.
//
// It waits only if more chunks would not make the storage faster:
//
//   - The storage node runs in this process, and all writers together already use at least two
//     chunks' worth of memory.
//   - The storage is nearby, and all writers together have more than maxNearby chunks in flight.
func (w *ContentWriter) awaitMemory() {
	s := w.store
	localIsBusy := s.local.Load() && s.writes.used.Load() >= int64(2*s.maxChunk())
	nearbyIsBusy := s.nearby.Load() && s.sending.Load() > s.maxNearby()
	if localIsBusy || nearbyIsBusy {
		w.starting.Wait() // cannot block forever: every chunk write has a timeout
	}
}

// maxNearby returns how many chunks in flight keep the processors and nearby storage busy. A single
// writer never exceeds that number.
func (s *Records) maxNearby() int64 {
	return int64(max(s.opt.ChunksInFlight, 2*runtime.GOMAXPROCS(0)))
}

// acquireSegment reserves memory for one segment, and waits if necessary. The caller must hold
// w.mu.
func (w *ContentWriter) acquireSegment() error {
	const n = format.BlockSize
	m := w.store.writes
	if m.try(n) {
		return nil
	}
	ok, err := m.wait(w.ctx, n, shortMemoryWait)
	if !ok && err == nil && len(w.segs) > 0 {
		err = w.sendShort() // free this writer's buffer, so that the writers cannot deadlock on memory
	}
	if !ok && err == nil {
		ok, err = m.wait(w.ctx, n, memoryTimeout)
	}
	if !ok && err == nil {
		err = fmt.Errorf("%w for %v", ErrBusy, memoryTimeout)
	}
	return err
}

// send starts sending the buffered data as the next chunk. The caller must hold w.mu.
func (w *ContentWriter) send() error {
	select {
	case <-w.failed:
		return w.err
	case w.slot <- struct{}{}: // cannot block forever: every chunk write has a timeout
	}
	if w.intent == nil {
		w.logIntent(format.NewContentID(), firstIntentChunks)
	}
	if !w.open {
		w.extents = append(w.extents, format.Extent{ID: w.intent.extent, Chunk: uint32(w.chunk)})
		w.open = true
	}
	e := &w.extents[len(w.extents)-1]
	id := e.ID
	n := e.Chunks()
	segs := w.segs
	size := w.buffered()
	if n == w.intent.chunks {
		w.logIntent(id, intentGrowth*n)
	}
	intent := w.intent
	e.Size += uint64(size)
	w.segs = nil
	w.hashing.add(w.Sum, segs)
	hashing := w.hashing
	defer w.awaitHashing()
	// Release the segments once they have been both hashed and written. For an embedded node, that
	// is before the disk has synced them.
	release := onSecondCall(func() { w.releaseSegments(segs) })
	w.pending.Go(func() {
		hashing.wait()
		release()
	})
	ts := w.store.clock.Next()
	parent := context.Background()
	if w.ended { // earlier chunks are synced at once, to keep the disk busy while data arrives
		parent = w.withDeferral(parent)
	}
	w.starting.Add(1)
	w.store.sending.Add(1)
	w.pending.Go(func() {
		started := sync.OnceFunc(func() {
			w.store.sending.Add(-1)
			w.starting.Done()
		})
		defer func() {
			started() // must come after w.err is set, because this call unblocks Start, which then checks w.err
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
		<-intent.logged // cannot block forever: the write of the trash entry has a timeout
		ctx, cancel := context.WithTimeout(parent, w.store.opt.Timeout)
		defer cancel()
		err := intent.err
		if err != nil {
			release()
		} else {
			var wait func(context.Context) error
			wait, err = w.store.groups.StartChunk(ctx, id, n, parts, w.name, ts, release)
			if err == nil {
				started()
				w.store.local.Store(wait != nil)
				if wait != nil {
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

// withDeferral lets a write share the sync of the operation that has created w; see ShareSync.
func (w *ContentWriter) withDeferral(ctx context.Context) context.Context {
	return kv.WithDeferral(ctx, kv.DeferralOf(w.ctx))
}

func (w *ContentWriter) releaseSegments(segs []*segment) {
	for _, s := range segs {
		segments.Put(s)
		w.store.writes.release(format.BlockSize)
	}
}

// sendShort sends the buffered segments even if they do not fill a chunk. If the chunk is
// incomplete, sendShort ends the current extent and reduces the chunk size. The caller must hold
// w.mu.
func (w *ContentWriter) sendShort() error {
	whole := w.buffered() == w.chunk
	if err := w.send(); err != nil {
		return err
	}
	if whole {
		return nil
	}
	w.open = false
	w.intent = nil
	w.fullChunks = 0
	w.chunk = max(format.BlockSize, w.chunk/4/format.BlockSize*format.BlockSize)
	if len(w.extents) >= maxExtents-1 {
		w.chunk = format.BlockSize
	}
	return nil
}

// stalled is the callback of w.stallTimer. If the client has been idle for writeStall, it sends all
// buffered segments except the one that is being filled.
func (w *ContentWriter) stalled() {
	if !w.mu.TryLock() { // the writer is active or waiting for memory
		w.stallTimer.Reset(writeStall)
		return
	}
	defer w.mu.Unlock()
	w.timerArmed = false
	if w.ended || len(w.segs) < 2 {
		return
	}
	if left := writeStall - time.Since(w.lastWrite); left > 0 {
		w.timerArmed = true
		w.stallTimer.Reset(left)
		return
	}
	last := len(w.segs) - 1
	filling := w.segs[last]
	w.segs = w.segs[:last:last]
	if err := w.sendShort(); err != nil { // the writer's next call returns this error
		w.hashing.wait()
		w.releaseSegments(w.segs)
	}
	w.segs = []*segment{filling}
}

// end records that no more data will be written, and stops w.stallTimer.
func (w *ContentWriter) end() {
	w.ended = true
	if w.stallTimer != nil {
		w.stallTimer.Stop()
	}
}

// Flush makes the content durable, except for a tail of at most format.InlineLimit bytes, which is
// returned so that the caller can store it in the record. Flush releases the buffer, so the writer
// must not be written to afterwards.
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

// Start is like Flush, but does not wait for the disk, so that one disk sync can cover both the
// content and its record. The record may be written immediately, but must not be acknowledged until
// Wait has returned nil.
func (w *ContentWriter) Start(ctx context.Context) (c format.Content, inline []byte, err error) {
	defer w.release()
	w.mu.Lock()
	w.end()
	if w.buffered() > format.InlineLimit {
		err = w.send()
	}
	w.hashing.finish(w.Sum, w.segs)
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
	if len(w.extents) > 0 {
		if err := w.store.CheckWriter(w.begun); err != nil {
			return c, nil, pathError("write", w.name, err)
		}
	}
	inline = slices.Clone(w.inline)
	for _, s := range w.segs {
		inline = append(inline, s.data()...)
	}
	c = format.Content{ID: w.base.ID, Extents: slices.Concat(w.base.Extents, w.extents)}
	if c.Empty() {
		c.ID = format.ContentID{}
	}
	w.flushed = true
	return c, inline, nil
}

// Wait blocks until the content returned by Start is durable.
func (w *ContentWriter) Wait() error {
	w.pending.Wait() // cannot block forever: every chunk write has a timeout
	select {
	case <-w.failed:
		return pathError("write", w.name, w.err)
	default:
		return nil
	}
}

// release frees the buffer.
func (w *ContentWriter) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end()
	w.hashing.wait()
	w.releaseSegments(w.segs)
	w.segs = nil
}

// Abandon gives up the write, and moves the chunks that were already sent to the trash. Where it
// can, it also removes them at once (see removesAtOnce).
//
// It is safe to call Abandon after a failed write of the record, although such a write may still
// have taken effect. EmptyTrash does not remove chunks that a record references.
func (w *ContentWriter) Abandon() {
	w.release()
	w.pending.Wait()
	if len(w.extents) == 0 {
		return
	}
	ctx, cancel := w.store.Detach(kv.UseReserve(context.Background()))
	defer cancel()
	lost := format.TrashEntry{Content: format.Content{ID: w.base.ID, Extents: w.extents}, Paths: []string{w.name}, Removed: w.removesAtOnce()}
	if err := w.store.AddTrash(ctx, lost); err != nil {
		w.store.groups.Warn("trash", "cannot move abandoned content to the trash; it keeps using disk space", "record", w.name, "error", err)
	} else if lost.Removed {
		_ = w.store.removeContent(ctx, w.extents) // if this fails, EmptyTrash removes the content later
	}
}

// removesAtOnce reports whether Abandon removes the chunks without waiting for the trash to be
// emptied. Otherwise, the retries of a write that keeps failing could fill the disk.
func (w *ContentWriter) removesAtOnce() bool {
	if w.flushed {
		return false // a record may reference the chunks
	}
	select {
	case <-w.failed:
		return true // the storage has refused a chunk, so it may be full
	default:
		// A removal waits for every group, so one unresponsive group would delay the caller.
		return len(w.store.groups.IDs) == 1
	}
}
