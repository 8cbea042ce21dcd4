package driverfs

import (
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// buffer stores a chunk while the chunk is being filled and sent. The data starts at a fixed
// offset. The header is written directly before the data, once the header's length is known.
type buffer struct {
	b      []byte
	header int // the number of bytes reserved for the header before the data
	n      int
}

func (b *buffer) free() []byte { return b.b[b.header+b.n:] }

func (b *buffer) data() []byte { return b.b[b.header : b.header+b.n] }

// seal writes the chunk's header, and returns the header followed by the data. A stored chunk
// consists of the header, the data, and the path of its file, so the path must still be appended to
// the result.
func (b *buffer) seal(id, content format.ContentID, number int, path string) []byte {
	start := b.header - format.ChunkDataAt(b.n)
	format.SealChunk(b.b[start:b.header], id, content, number, path, b.data())
	return b.b[start : b.header+b.n]
}

// bufferPool reuses buffers, because writing to memory that was returned to the operating system is
// several times slower than writing to a reused buffer. The pool has buffers of several sizes, so
// that small uploads need little memory.
type bufferPool struct {
	header int
	sizes  []int // the data capacities of the buffers, ascending; the last is the chunk size

	mu   sync.Mutex
	free [][]*buffer
	keep int
}

func newBufferPool(chunkSize int) *bufferPool {
	p := &bufferPool{header: format.ChunkDataAt(chunkSize), keep: 16}
	for s := format.InlineLimit; s < chunkSize; s *= 4 {
		p.sizes = append(p.sizes, s)
	}
	p.sizes = append(p.sizes, chunkSize)
	p.free = make([][]*buffer, len(p.sizes))
	return p
}

// get returns an empty buffer with room for at least n bytes of data. If n exceeds the chunk size,
// the buffer has room for exactly one chunk.
func (p *bufferPool) get(n int) *buffer {
	class := 0
	for class < len(p.sizes)-1 && p.sizes[class] < n {
		class++
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := len(p.free[class]); l > 0 {
		b := p.free[class][l-1]
		p.free[class] = p.free[class][:l-1]
		return b
	}
	return &buffer{b: make([]byte, p.header+p.sizes[class]), header: p.header}
}

// put returns a buffer to the pool. The buffer must not be used afterwards.
func (p *bufferPool) put(b *buffer) {
	b.n = 0
	p.mu.Lock()
	defer p.mu.Unlock()
	for class, s := range p.sizes {
		if len(b.b) == p.header+s && len(p.free[class]) < p.keep {
			p.free[class] = append(p.free[class], b)
			return
		}
	}
}
