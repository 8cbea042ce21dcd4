package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A Reader uses adaptive read-ahead. It fetches the content in ranges of whole blocks, called
// windows, and prefetches up to windowAhead windows at a time. The first windows are small, so that
// short reads are cheap and the first byte arrives early. Windows then grow, up to the amount that
// the client reads in half a second. A stalled client keeps only its current window.
//
// Windows count against the memory budget (Options.ReadMemory), except for one small window for
// each Reader. Every Reader can therefore make progress, no matter how many other clients are
// stalled.
const (
	smallWindow = format.BlockSize
	window      = 1 << 20
	windowAhead = 3
	// A Reader fetches at most windowAhead+1 windows per round trip, so distant storage needs
	// larger windows. If every fetch so far took at least farLatency, windows may grow to farWindow
	// bytes.
	//
	// farWindow equals the default chunk size, which saves a further round trip. If a chunk is
	// split into several windows, the later windows must wait for the first one, which fetches the
	// chunk's checksums.
	farWindow  = 4 << 20
	farLatency = 10 * time.Millisecond
	// shareParts limits a window to 1/shareParts of the Reader's fair share of the memory budget
	// (budget.share). A stalled client therefore blocks little memory, because its Reader keeps
	// only one window.
	shareParts = 8
	// readStall is how long a client may take to read the data that the Reader has just delivered.
	// After that time, the Reader discards its prefetched data to free memory.
	readStall = 2 * time.Second
)

// span is a part of one chunk, or of the inline content.
type span struct {
	extent   *format.Extent // the extent that contains the chunk; nil for inline content
	chunk    int
	size     int // size of the entire chunk
	from, to int // byte range within the chunk
	skip     int // number of bytes at the start of the span that precede the requested offset
}

// fetched holds the pending or completed read of one range of the content (a span). Such a read is
// also called a window.
type fetched struct {
	at    int64 // offset of this range in the content
	cost  int64 // bytes of the shared memory budget that this range holds
	free  bool  // true if this is the Reader's one small window that does not count against the budget
	done  chan struct{}
	value kv.Value
	data  []byte
	table *format.ChunkTable
	took  time.Duration // duration of the read from the storage
	err   error
	lost  span // if err is set, the span that could not be read
}

// Reader streams the content of a record. It must be closed, although reaching the end also frees
// its memory. It is not safe for concurrent use.
type Reader struct {
	store  *Records
	rec    *format.Record
	ctx    context.Context
	cancel context.CancelFunc
	memory *budget

	end     int64
	left    int64 // bytes that Read has yet to return
	local   localReader
	cur     *fetched
	rest    []byte
	err     error
	pace    int64         // the client's read rate, in bytes per second
	latency time.Duration // duration of the fastest fetch so far; 0 before the first fetch

	mu          sync.Mutex // guards the fields below, which the stall timer also uses
	next        int64      // offset in the content at which the next fetch begins
	window      int
	held        int64 // bytes of the shared memory budget that this Reader holds
	exemptInUse bool  // true while the Reader holds its one small window that does not count against the budget
	queue       []*fetched
	first       *fetched // the first fetch from the current chunk; later fetches reuse its checksum table
	firstAt     span
	delivered   time.Time   // when the client received r.cur; zero while the client waits for the storage
	stallTimer  *time.Timer // discards prefetched data if the client stalls; nil until needed
	closed      bool
	dropped     sync.WaitGroup // discarded fetches that are still running
}

func newReader(ctx context.Context, s *Records, rec *format.Record, offset, length int64) *Reader {
	r := &Reader{store: s, rec: rec, memory: s.reads, next: offset, end: rec.Size(), window: smallWindow, pace: math.MaxInt64}
	if length >= 0 && length < r.end-offset {
		r.end = offset + length
	}
	if length >= 0 && r.end-offset <= window {
		r.window = window + format.BlockSize // add a block so that one window covers the range at any alignment
	}
	r.left = max(0, r.end-offset)
	if rec.IsInline() { // There is nothing to fetch.
		r.rest = rec.Inline[r.end-r.left : r.end]
		r.err = io.EOF
		return r
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	r.memory.open()
	return r
}

// acquire reserves memory for a window, which is one prefetched range of the content. It returns
// the window's size, at most "most" bytes.
//
// If the shared memory budget has no room, acquire falls back to the Reader's one small window that
// is exempt from the budget, and sets "free". If that window is in use too, ok is false.
//
// The caller must hold r.mu. The same applies to release, trim, plan, fill, grow, fillAhead, and
// drop.
func (r *Reader) acquire(most int) (size int, free, ok bool) {
	share := r.memory.share()
	size = min(most, max(smallWindow, int(share/shareParts)/format.BlockSize*format.BlockSize))
	for ; size >= smallWindow; size = size / 2 / format.BlockSize * format.BlockSize {
		if n := int64(size); r.held+n <= share && r.memory.try(n) {
			r.held += n
			return size, false, true
		}
	}
	if r.exemptInUse {
		return 0, false, false
	}
	r.exemptInUse = true
	return smallWindow, true, true
}

// release returns the memory of the fetched range f to the shared budget.
func (r *Reader) release(f *fetched) {
	if f.free {
		r.exemptInUse = false
	}
	r.held -= f.cost
	r.memory.release(f.cost)
	f.free, f.cost = false, 0
}

// trim shrinks the memory reservation of f to "need" bytes, and returns the excess to the shared
// budget.
func (r *Reader) trim(f *fetched, need int) {
	if unused := f.cost - int64(need); f.cost > 0 && unused > 0 {
		f.cost -= unused
		r.held -= unused
		r.memory.release(unused)
	}
}

// plan returns the next range of the content to fetch, of at most size bytes, and advances r.next.
func (r *Reader) plan(size int) (s span) {
	rec := r.rec
	at := r.next
	for i := range rec.Content.Extents {
		e := &rec.Content.Extents[i]
		if at >= int64(e.Size) {
			at -= int64(e.Size)
			continue
		}
		s.extent = e
		s.chunk = int(at / int64(e.Chunk))
		s.size = int(min(int64(e.Chunk), int64(e.Size)-int64(s.chunk)*int64(e.Chunk)))
		in := int(at % int64(e.Chunk))
		s.from = in / format.BlockSize * format.BlockSize
		s.skip = in - s.from
		s.to = min(s.size, s.from+size)
		if left := r.end - r.next; int64(s.to-in) > left { // do not read past the requested range
			s.to = min(s.size, format.Blocks(in+int(left))*format.BlockSize)
		}
		r.next += int64(s.to - in)
		return s
	}
	s.from, s.to = int(at), len(rec.Inline)
	r.next = rec.Size()
	return s
}

// fill starts prefetching further ranges of the content, until n ranges are queued or memory runs
// out.
func (r *Reader) fill(n int) {
	for len(r.queue) < n && r.next < r.end {
		size, free, ok := r.acquire(r.window)
		if !ok {
			return
		}
		f := &fetched{at: r.next, free: free, done: make(chan struct{})}
		if !free {
			f.cost = int64(size)
		}
		s := r.plan(size)
		r.trim(f, s.to-s.from)
		r.grow()
		r.queue = append(r.queue, f)
		if s.extent == nil {
			r.release(f) // inline content needs no buffer
			f.data = r.rec.Inline[s.from:s.to]
			close(f.done)
			continue
		}
		if r.first == nil || r.firstAt.extent != s.extent || r.firstAt.chunk != s.chunk {
			r.first, r.firstAt = f, s
		}
		go r.fetch(f, s, r.first)
	}
}

// grow doubles the size of the next fetches (r.window), up to the amount that the client reads in
// half a second.
func (r *Reader) grow() {
	limit := int64(window)
	if r.latency >= farLatency {
		limit = farWindow
	}
	if r.local.present {
		// The latency comes from a busy disk or processor, which more read-ahead cannot hide, so
		// the Readers share the large windows.
		limit = max(window, limit/max(1, r.memory.streams.Load()))
	}
	most := max(smallWindow, int(min(limit, r.pace/2))/format.BlockSize*format.BlockSize)
	r.window = min(2*r.window, most)
}

// fillAhead prefetches about as much as the client reads in one second.
func (r *Reader) fillAhead() { r.fill(int(min(windowAhead, r.pace/int64(r.window)))) }

// fetch reads and verifies the span s, and stores the result in f. firstOfChunk is the first fetch
// from the same chunk, and may be f itself. Any later fetch waits for that first fetch, and reuses
// the checksum table that it has read.
func (r *Reader) fetch(f *fetched, s span, firstOfChunk *fetched) {
	defer close(f.done)
	if f != firstOfChunk {
		<-firstOfChunk.done
		f.table = firstOfChunk.table
	}
	begun := time.Now()
	v, data, t, err := r.store.groups.ReadBlocks(r.ctx, s.extent.ID, s.chunk, s.size, s.from, s.to, f.table)
	f.table, f.took = &t, time.Since(begun)
	if err != nil {
		f.table, f.lost = nil, s
		f.err = fmt.Errorf("chunk %d of content %s: %w", s.chunk, s.extent.ID, err)
		return
	}
	f.value, f.data = v, data[s.skip:]
}

// drop discards the prefetched data in r.queue. The data is fetched again when it is needed.
func (r *Reader) drop() {
	if len(r.queue) == 0 {
		return
	}
	r.next, r.first = r.queue[0].at, nil
	for _, f := range r.queue {
		if f.free {
			// Each Reader has one small window that is exempt from the memory budget, and this
			// fetch holds it. Release that window without waiting for the fetch, because the next
			// read may need it.
			r.exemptInUse, f.free = false, false
		}
		r.dropped.Go(func() {
			<-f.done // cannot block forever: every request has a timeout
			f.value.Release()
			r.mu.Lock()
			defer r.mu.Unlock()
			r.release(f)
		})
	}
	r.queue = nil
}

// stalled is the callback of r.stallTimer. It discards the prefetched data if the client has not
// finished reading the current range (r.cur) within readStall.
func (r *Reader) stalled() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.delivered.IsZero() {
		return
	}
	if left := readStall - time.Since(r.delivered); left > 0 {
		r.stallTimer.Reset(left)
		return
	}
	r.drop()
}

// Read implements io.Reader. It returns io.EOF only after it has delivered all requested content. A
// missing chunk causes io.ErrUnexpectedEOF.
func (r *Reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	for len(r.rest) == 0 {
		if err := r.advance(); err != nil {
			return 0, err
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo. It passes the fetched buffers to w without copying them. If w is
// a sendfile.Sender, the kernel sends as much of the content as it can.
func (r *Reader) WriteTo(w io.Writer) (n int64, err error) {
	var sender sendfile.Sender
	if r.left >= minSend {
		sender = sendfile.SenderOf(w)
	}
	for {
		if len(r.rest) > 0 {
			k, err := w.Write(r.rest)
			n += int64(k)
			r.rest = r.rest[k:]
			if err != nil {
				return n, err
			}
			continue
		}
		if sender != nil {
			k, err := r.sendLocal(sender)
			n += k
			if err != nil {
				return n, err
			}
		}
		if err := r.advance(); errors.Is(err, io.EOF) {
			return n, nil
		} else if err != nil {
			return n, err
		}
	}
}

// finishWindow releases the range that the client has finished reading (r.cur), and updates the
// estimate of the client's read rate.
func (r *Reader) finishWindow() {
	if r.cur == nil {
		return
	}
	took := max(time.Since(r.delivered), time.Microsecond)
	r.pace = int64(float64(len(r.cur.data)) / took.Seconds())
	r.window = min(r.window, max(smallWindow, int(r.pace/2)/format.BlockSize*format.BlockSize))
	r.cur.value.Release()
	r.release(r.cur)
	r.cur = nil
}

// advance waits until the next range of the content has been fetched, and makes it available in
// r.rest.
func (r *Reader) advance() error {
	if r.err != nil {
		return r.err
	}
	if r.rec.Evicted != nil {
		_ = r.Close()
		r.err = pathError("read", r.rec.Name, ErrEvicted)
		return r.err
	}
	r.mu.Lock()
	r.finishWindow()
	r.delivered = time.Time{}
	r.mu.Unlock()
	if r.left > 0 {
		bulk.Yield(r.ctx) // Yield between two windows, so that a waiting download holds no buffer.
	}
	r.mu.Lock()
	if f := r.readLocal(); f != nil {
		r.deliver(f)
		r.mu.Unlock()
		return nil
	}
	// After fill, an empty queue means that nothing is left to fetch. A lack of memory cannot be
	// the cause, because fill can fall back to the small window that is exempt from the budget.
	r.fill(1)
	if len(r.queue) == 0 {
		r.mu.Unlock()
		_ = r.Close()
		r.err = io.EOF
		if r.left > 0 {
			r.err = pathError("read", r.rec.Name, io.ErrUnexpectedEOF)
		}
		return r.err
	}
	r.fillAhead()
	f := r.queue[0]
	r.queue = r.queue[1:]
	r.mu.Unlock()
	<-f.done // cannot block forever: every request has a timeout and ends with r.ctx
	if err := f.err; err != nil {
		if kv.IsNotFound(err) { // report a missing chunk as a premature end of the content
			err = fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
		}
		r.cur = f
		_ = r.Close()
		r.err = pathError("read", r.rec.Name, err)
		if quorum.LostEverywhere(err) && r.rec.State == format.StateLive && r.store.quarantine(r.rec, f.lost, err) {
			r.err = pathError("read", r.rec.Name, ErrEvicted)
		}
		return r.err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latency == 0 || f.took < r.latency {
		r.latency = f.took
	}
	r.deliver(f)
	r.fillAhead()
	switch {
	case len(r.queue) == 0:
	case r.stallTimer == nil:
		r.stallTimer = time.AfterFunc(readStall, r.stalled)
	default:
		r.stallTimer.Reset(readStall)
	}
	return nil
}

// deliver makes f the range that the client reads next. r.mu must be held.
func (r *Reader) deliver(f *fetched) {
	r.cur, r.rest = f, f.data
	if int64(len(r.rest)) > r.left { // the last block extends past the requested range
		r.rest = r.rest[:r.left]
	}
	r.left -= int64(len(r.rest))
	r.delivered = time.Now()
}

// Close releases the reader's memory. Read returns io.ErrClosedPipe afterwards.
func (r *Reader) Close() error {
	if len(r.rest) > 0 && r.rec.IsInline() {
		r.rest = nil
		r.err = io.ErrClosedPipe
	}
	if r.err != nil {
		return nil
	}
	r.err = io.ErrClosedPipe
	r.cancel()
	r.mu.Lock()
	r.closed = true
	if r.stallTimer != nil {
		r.stallTimer.Stop()
	}
	r.finishWindow()
	r.drop()
	r.mu.Unlock()
	r.dropped.Wait()
	r.memory.close()
	r.rest = nil
	return nil
}
