package replicated

import (
	"io"
	"sync"
)

// borrowedBuffer lets the transfers of a chunk read directly from the writer's memory. The writer
// needs that memory back once a quorum has stored the chunk. If a transfer is still reading at that
// point, the data is copied for it. Usually all transfers have finished reading by then.
type borrowedBuffer struct {
	size int64

	mu      sync.RWMutex
	parts   [][]byte
	copied  []byte // the pooled copy that end has made, which the last reader frees
	readers int    // number of readers that are not closed and have not reached the end
}

func borrow(parts [][]byte) *borrowedBuffer {
	l := &borrowedBuffer{parts: parts}
	for _, p := range parts {
		l.size += int64(len(p))
	}
	return l
}

// open returns a reader of the data. It must not be called after borrowedBuffer.end.
func (l *borrowedBuffer) open() io.ReadCloser {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.readers++
	return &borrowedReader{borrowedBuffer: l}
}

// end gives the memory back to the writer. Readers that have not finished continue to read from a
// copy of the data.
func (l *borrowedBuffer) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.readers == 0 {
		return
	}
	l.copied = Buffer(int(l.size))[:0]
	for _, p := range l.parts {
		l.copied = append(l.copied, p...)
	}
	l.parts = [][]byte{l.copied}
}

// borrowedReader reads a borrowedBuffer. Close may be called at any time, even during a Read.
type borrowedReader struct {
	*borrowedBuffer
	at     int64
	closed bool // guarded by borrowedBuffer.mu
}

func (r *borrowedReader) Read(b []byte) (int, error) {
	n, err := r.read(b)
	if r.at == r.size {
		_ = r.Close() // never fails
		return n, io.EOF
	}
	return n, err
}

func (r *borrowedReader) read(b []byte) (n int, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.closed {
		return 0, io.ErrClosedPipe
	}
	skip := r.at
	for _, p := range r.parts {
		n += copy(b[n:], p[min(skip, int64(len(p))):])
		skip = max(skip-int64(len(p)), 0)
	}
	r.at += int64(n)
	return n, nil
}

func (r *borrowedReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil
	}
	r.closed = true
	r.readers--
	if r.readers == 0 {
		Free(r.copied)
	}
	return nil
}
