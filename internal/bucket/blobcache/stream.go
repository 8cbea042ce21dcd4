package blobcache

import (
	"context"
	"io"
)

// A stream reads a blob without caching it, and buffers parallelRanges (8) ranges of
// defaultPartSize bytes. At most maxStreams streams run at once, so together they need at most 96
// MiB.
const (
	defaultPartSize = 4 << 20
	maxStreams      = 3
)

// stream reads an object in order, and meanwhile downloads the following parts into memory.
type stream struct {
	ctx    context.Context //nolint:containedctx // Read has no context.
	cancel context.CancelFunc
	cache  *Cache
	source Source

	size, requested int64
	parts           []*part // the part that is being read, and its successors
}

// part is one ranged request of a stream. The fields other than done are valid once done is closed.
type part struct {
	done         chan struct{}
	buffer, rest []byte
	err          error
}

// openStream opens a whole object. It uses a single request if the object is small, or if too many
// streams are open.
func (c *Cache) openStream(ctx context.Context, source Source, size int64) (io.ReadCloser, error) {
	if size <= c.partSize || !c.streams.TryAcquire(1) {
		return source.Open(ctx, 0, size)
	}
	ctx, cancel := context.WithCancel(ctx)
	s := &stream{ctx: ctx, cancel: cancel, cache: c, source: source, size: size}
	for len(s.parts) < parallelRanges && s.requested < size {
		s.request(make([]byte, c.partSize))
	}
	return s, nil
}

// request starts the download of the next part.
func (s *stream) request(buffer []byte) {
	p, offset := &part{done: make(chan struct{}), buffer: buffer, rest: buffer[:min(int64(len(buffer)), s.size-s.requested)]}, s.requested
	s.parts, s.requested = append(s.parts, p), offset+int64(len(p.rest))
	go func() {
		defer close(p.done)
		body, err := s.source.Open(s.ctx, offset, int64(len(p.rest)))
		if err == nil {
			defer body.Close()
			_, err = io.ReadFull(body, p.rest)
		}
		p.err = unexpected(err)
	}()
}

func (s *stream) Read(b []byte) (int, error) {
	if len(s.parts) == 0 {
		return 0, io.EOF
	}
	p := s.parts[0]
	<-p.done
	if p.err != nil {
		return 0, p.err
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	if len(p.rest) == 0 {
		s.parts = s.parts[1:]
		if s.requested < s.size {
			s.request(p.buffer)
		}
	}
	return n, nil
}

// Close stops the downloads. It must be called exactly once.
func (s *stream) Close() error {
	s.cancel()
	for _, p := range s.parts {
		<-p.done
	}
	s.cache.streams.Release(1)
	return nil
}
