package remote

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
)

// minRanges is the length, in ranges, below which a download keeps one connection.
const minRanges = 4

// Download reads a blob from offset to its end. It begins like Blob, and continues with parallel
// ranges if they make a large blob arrive faster. The reader returns the bytes in order, does not
// verify them, and is not safe for concurrent use.
//
// size is the length of the response if it contains the whole blob, or else -1.
func (u *Endpoint) Download(ctx context.Context, repository string, d digest.Digest, offset int64) (_ io.ReadCloser, size int64, err error) {
	source := &blobSource{up: u, repository: repository, digest: d}
	stream, err := source.open(ctx, offset, 0)
	if err != nil {
		return nil, 0, err
	}
	length := stream.response.ContentLength
	size = length
	if stream.isPartial() {
		size = -1
	}
	ignoresRanges := offset > 0 && !stream.isPartial()
	connections := min(u.connections, u.buffers.count)
	if connections < 2 || ignoresRanges || length < minRanges*u.buffers.size {
		return u.link.track(stream), size, nil
	}
	source.rememberTarget(stream.response)
	r := &rangeReader{ctx: ctx, source: source, buffers: u.buffers, stream: stream, offset: offset, end: offset + length}
	r.rangeCtx, r.cancelRanges = context.WithCancel(ctx)
	r.ramp = ramp{link: &u.link, connections: 1, maxConnections: connections, minSample: u.buffers.size / 8}
	return u.link.track(r), size, nil
}

// rangeReader reads ahead with a sliding window of ranges. Wherever it has no range, it reads a
// stream, so it never waits for a buffer.
type rangeReader struct {
	ctx         context.Context //nolint:containedctx // Read has no context.
	source      *blobSource
	buffers     *rangeBuffers
	offset, end int64
	ramp        ramp

	stream io.ReadCloser // positioned at offset; nil while ranges supply the bytes
	// reopenedAt is the offset at which a stream was last reopened.
	reopenedAt int64

	window       []*bufferedRange // sorted by offset, possibly with gaps
	rangeCtx     context.Context  //nolint:containedctx // Read has no context.
	cancelRanges context.CancelFunc
	fetching     sync.WaitGroup
	// After a range has failed, no more are requested. If its connections broke, that lasts only
	// until the link returns from an outage.
	isBroken, isRefused atomic.Bool
}

func (r *rangeReader) Read(p []byte) (int, error) {
	if r.offset >= r.end {
		return 0, io.EOF
	}
	r.steer()
	if r.stream != nil && r.isRefused.Load() {
		r.dropRanges() // Upstream might refuse a new stream too, so keep this one.
	}
	r.extendWindow()
	began := time.Now()
	n, err := r.read(p)
	r.ramp.observe(n, time.Since(began))
	return n, err
}

func (r *rangeReader) read(p []byte) (int, error) {
	if len(r.window) == 0 || r.window[0].start > r.offset {
		return r.readStream(p)
	}
	r.closeStream()
	first := r.window[0]
	data := first.await(r.offset)
	if len(data) == 0 {
		r.removeFirst()
		if r.isRefused.Load() {
			r.dropRanges()
		}
		return r.readStream(p)
	}
	if r.offset == first.start {
		r.source.up.link.noteRanges(r.source.digest)
	}
	n := copy(p, data)
	r.offset += int64(n)
	if r.offset == first.end {
		r.removeFirst()
		r.extendWindow() // Reuse the buffer before another download takes it.
	}
	return n, nil
}

func (r *rangeReader) removeFirst() {
	r.buffers.put(r.window[0])
	r.window = r.window[1:]
}

// extendWindow requests ranges for the connections that the ramp allows.
func (r *rangeReader) extendWindow() {
	for r.wantsRange() {
		index, start, end := r.firstGap()
		if start >= end {
			return
		}
		next := r.buffers.tryGet(start, min(start+r.buffers.size, end))
		if next == nil {
			return
		}
		r.window = slices.Insert(r.window, index, next)
		r.fetch(next)
	}
}

func (r *rangeReader) wantsRange() bool {
	// Full ranges wait for the earlier ones, so a connection may need a second buffer.
	hasRoom := int64(len(r.window)) < 2*r.ramp.connections
	return r.ramp.hasHelped && hasRoom && r.openConnections() < r.ramp.connections && r.allowsRanges()
}

func (r *rangeReader) allowsRanges() bool {
	return !r.isBroken.Load() && !r.isRefused.Load() && r.source.up.limits.allowsRanges()
}

func (r *rangeReader) openConnections() (n int64) {
	if r.stream != nil {
		n++
	}
	for _, buffered := range r.window {
		if buffered.missing() > 0 {
			n++
		}
	}
	return n
}

// firstGap returns the first bytes that no connection is going to deliver, and their position in
// the window.
func (r *rangeReader) firstGap() (index int, start, end int64) {
	start = r.offset
	if r.stream != nil {
		start += r.buffers.size // The stream stays busy while the first ranges arrive.
	}
	for i, buffered := range r.window {
		if buffered.start > start {
			return i, start, buffered.start
		}
		start = max(start, buffered.end)
	}
	return len(r.window), start, r.end
}

// fetch requests the missing bytes of a range in the background.
func (r *rangeReader) fetch(buffered *bufferedRange) {
	ctx := r.rangeCtx
	progress := make(chan struct{}, 1)
	buffered.progress = progress
	buffered.hasFailed.Store(false)
	r.fetching.Go(func() {
		defer close(progress)
		err := r.source.fetch(ctx, buffered)
		switch {
		case err == nil, ctx.Err() != nil:
			return
		case isBreak(err):
			r.isBroken.Store(true)
		default:
			r.isRefused.Store(true)
		}
		buffered.hasFailed.Store(true)
	})
}

// readStream reads up to the first range.
func (r *rangeReader) readStream(p []byte) (int, error) {
	if r.stream == nil {
		if err := r.reopen(); err != nil {
			return 0, err
		}
	}
	if len(r.window) > 0 {
		p = p[:min(int64(len(p)), r.window[0].start-r.offset)]
	}
	n, err := r.stream.Read(p)
	r.offset += int64(n)
	if err == nil || r.offset == r.end {
		return n, err
	}
	r.closeStream()
	r.ramp.interrupt()
	// The next Read requests the rest if upstream limits the length of a range, or if an error
	// would make the caller discard the buffered ranges.
	isShort := errors.Is(err, io.EOF) && !isBreak(err)
	hasAdvanced := r.offset-r.reopenedAt > int64(r.source.up.minProgress)
	switch {
	case hasAdvanced && (isShort || r.hasBufferedBytes()):
		return n, nil
	case isShort:
		return n, r.source.up.Failed(io.ErrUnexpectedEOF)
	}
	return n, err
}

// reopen opens a stream. If that takes the download through an outage, the failed ranges resume.
func (r *rangeReader) reopen() error {
	var maxOutage time.Duration
	if r.hasBufferedBytes() {
		maxOutage = r.source.up.StallTimeout
	}
	stream, hadOutage, err := r.source.reopen(r.ctx, r.offset, maxOutage)
	if err != nil {
		return err
	}
	r.stream = stream
	r.reopenedAt = r.offset
	if hadOutage {
		r.isBroken.Store(false)
		for _, buffered := range r.window {
			if buffered.hasFailed.Load() && r.allowsRanges() {
				r.fetch(buffered)
			}
		}
	}
	return nil
}

func (r *rangeReader) hasBufferedBytes() bool {
	return slices.ContainsFunc(r.window, func(buffered *bufferedRange) bool { return buffered.filled.Load() > 0 })
}

func (r *rangeReader) closeStream() {
	if r.stream != nil {
		r.stream.Close()
		r.stream = nil
	}
}

func (r *rangeReader) dropRanges() {
	if len(r.window) == 0 {
		return
	}
	r.cancelRanges()
	r.fetching.Wait()
	for len(r.window) > 0 {
		r.removeFirst()
	}
	r.rangeCtx, r.cancelRanges = context.WithCancel(r.ctx)
}

func (r *rangeReader) Close() error {
	r.ramp.interrupt()
	r.dropRanges()
	r.cancelRanges()
	r.fetching.Wait()
	r.closeStream()
	return nil
}
