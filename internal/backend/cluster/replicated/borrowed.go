package replicated

import (
	"io"
	"slices"
	"sync"
)

// loan is data that belongs to a writer, who wants it back once a majority has it. Slower machines
// must not keep the writer's memory, so they go on with a copy; usually none is needed.
type loan struct {
	size int64

	mu      sync.RWMutex
	parts   [][]byte
	readers int // that have neither reached the end nor been closed
}

func newLoan(parts [][]byte) *loan {
	l := &loan{parts: parts}
	for _, p := range parts {
		l.size += int64(len(p))
	}
	return l
}

// open returns a reader of the data. It must be called before end.
func (l *loan) open() io.ReadCloser {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.readers++
	return &loanReader{loan: l}
}

// end releases the writer's memory. Unfinished readers continue on a copy.
func (l *loan) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.readers > 0 {
		l.parts = [][]byte{slices.Concat(l.parts...)}
	}
}

// loanReader reads a loan. Close may be called at any time, also during a Read.
type loanReader struct {
	*loan
	at     int64
	closed bool // guarded by loan.mu
}

func (r *loanReader) Read(b []byte) (int, error) {
	n, err := r.read(b)
	if r.at == r.size {
		_ = r.Close() // never fails
		return n, io.EOF
	}
	return n, err
}

func (r *loanReader) read(b []byte) (n int, err error) {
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

func (r *loanReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.closed = true
		r.readers--
	}
	return nil
}
