package remote

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// minRanges is the length, in ranges, below which a download keeps one connection.
	minRanges = 4
	// fastConnection is the speed, in bytes per second, above which a download keeps one
	// connection. speedWindow is the duration of a measurement.
	fastConnection = 50 << 20
	speedWindow    = time.Second
	// maxStreamIdle is how long an open stream waits for the range that replaces it.
	maxStreamIdle = 5 * time.Second
)

// Download reads a blob from offset to its end. It begins like Blob, and continues with parallel
// ranges if the blob is large and the connection is slow. The reader returns the bytes in order,
// does not verify them, and is not safe for concurrent use.
func (u *Endpoint) Download(ctx context.Context, repository string, d digest.Digest, offset int64) (io.ReadCloser, error) {
	source := &blobSource{up: u, repository: repository, digest: d}
	stream, err := source.open(ctx, offset, 0)
	if err != nil {
		return nil, err
	}
	length := stream.response.ContentLength
	ignoresRanges := offset > 0 && !stream.isPartial()
	if u.buffers == nil || ignoresRanges || length < minRanges*u.buffers.size {
		return stream, nil
	}
	source.rememberTarget(stream.response)
	r := &rangeReader{ctx: ctx, source: source, buffers: u.buffers, stream: stream, offset: offset, end: offset + length}
	r.rangeCtx, r.cancelRanges = context.WithCancel(ctx)
	r.speed.since = time.Now()
	return r, nil
}

// rangeReader reads ahead with a sliding window of ranges. Wherever it has no range, it reads a
// stream, so it never waits for a buffer.
type rangeReader struct {
	ctx         context.Context //nolint:containedctx // Read has no context.
	source      *blobSource
	buffers     *rangeBuffers
	offset, end int64

	stream io.ReadCloser // positioned at offset; nil while ranges supply the bytes
	speed  speedometer
	// reopenedAt is the offset at which a stream was last reopened.
	reopenedAt int64

	window       []*bufferedRange // consecutive ranges
	rangeCtx     context.Context  //nolint:containedctx // Read has no context.
	cancelRanges context.CancelFunc
	fetching     sync.WaitGroup
	hasFailed    atomic.Bool // a range has failed, so no more are requested
}

func (r *rangeReader) Read(p []byte) (int, error) {
	if r.offset >= r.end {
		return 0, io.EOF
	}
	if r.stream != nil && r.hasFailed.Load() {
		r.dropRanges() // Upstream might refuse a new stream too, so keep this one.
	}
	r.extendWindow()
	if len(r.window) == 0 {
		return r.readStream(p)
	}
	first := r.window[0]
	if gap := first.start - r.offset; gap > 0 {
		return r.readStream(p[:min(int64(len(p)), gap)])
	}
	if r.stream != nil {
		// A proxy that limits connections may queue the range until the stream ends.
		idle := time.AfterFunc(maxStreamIdle, r.cancelRanges)
		defer idle.Stop()
	}
	data := first.await(r.offset)
	if len(data) == 0 {
		r.dropRanges()
		return r.readStream(p)
	}
	r.closeStream()
	n := copy(p, data)
	r.offset += int64(n)
	if r.offset == first.end {
		r.buffers.put(first)
		r.window = r.window[1:]
		r.extendWindow() // Reuse the buffer before another download takes it.
	}
	return n, nil
}

// extendWindow requests a range for each free buffer.
func (r *rangeReader) extendWindow() {
	for r.wantsRange() {
		start := r.nextRange()
		next := r.buffers.tryGet(start, min(start+r.buffers.size, r.end))
		if next == nil {
			return
		}
		r.window = append(r.window, next)
		r.fetching.Go(func() {
			defer close(next.progress)
			if r.source.fetch(r.rangeCtx, next) != nil {
				r.hasFailed.Store(true)
			}
		})
	}
}

func (r *rangeReader) wantsRange() bool {
	if !r.speed.isSlow || r.hasFailed.Load() || r.nextRange() >= r.end {
		return false
	}
	// A single request finds out whether upstream serves ranges.
	isProbing := len(r.window) > 0 && !r.source.servesRanges.Load()
	return !isProbing && r.source.up.limits.allowsRanges()
}

// nextRange returns the offset of the next range to request.
func (r *rangeReader) nextRange() int64 {
	switch {
	case len(r.window) > 0:
		return r.window[len(r.window)-1].end
	case r.stream != nil:
		return r.offset + r.buffers.size // The stream stays busy while the first ranges arrive.
	}
	return r.offset
}

func (r *rangeReader) readStream(p []byte) (int, error) {
	if r.stream == nil {
		stream, err := r.source.reopen(r.ctx, r.offset)
		if err != nil {
			return 0, err
		}
		r.stream = stream
		r.reopenedAt = r.offset
	}
	began := time.Now()
	n, err := r.stream.Read(p)
	r.speed.observe(n, time.Since(began))
	r.offset += int64(n)
	if errors.Is(err, io.EOF) && r.offset < r.end {
		// Upstream may limit the length of a range, so the next Read requests the rest.
		r.closeStream()
		if r.offset-r.reopenedAt > int64(r.source.up.minProgress) {
			return n, nil
		}
		return n, r.source.up.Failed(io.ErrUnexpectedEOF)
	}
	return n, err
}

func (r *rangeReader) closeStream() {
	if r.stream != nil {
		r.stream.Close()
		r.stream = nil
	}
}

func (r *rangeReader) dropRanges() {
	r.cancelRanges()
	r.fetching.Wait()
	for _, dropped := range r.window {
		r.buffers.put(dropped)
	}
	r.window = nil
}

func (r *rangeReader) Close() error {
	r.dropRanges()
	r.closeStream()
	return nil
}

// speedometer detects that a connection limits a download.
type speedometer struct {
	isSlow bool // the result of the last measurement
	since  time.Time
	waited time.Duration
	bytes  int64
}

// observe records a read of n bytes.
func (s *speedometer) observe(n int, waited time.Duration) {
	s.bytes += int64(n)
	s.waited += waited
	elapsed := time.Since(s.since)
	if elapsed < speedWindow {
		return
	}
	// If reads hardly wait, the consumer is the limit, and more connections would not help.
	isSlow := s.waited > elapsed/4 && float64(s.bytes) <= fastConnection*elapsed.Seconds()
	*s = speedometer{isSlow: isSlow, since: time.Now()}
}
