package elliptics

import (
	"io"
	"math/bits"
	"sync"
)

// Reply payloads are read into pooled buffers. minPooled and maxPooled are the base-2 logarithms of
// the smallest and the largest buffer size. Tiny payloads, and payloads above the largest size,
// bypass the pools.
//
// There are four size classes per power of two, so at most a fifth of a buffer is wasted. In
// particular, a payload just above a power of two, such as a chunk plus its header, does not take
// twice its size.
const (
	minPooled = 7  // 128 bytes
	maxPooled = 23 // 8 MiB
)

var bufferPools [4*(maxPooled-minPooled) + 1]sync.Pool

// bufferClass returns the index in bufferPools of the pool that serves requests for n bytes, and
// the length of that pool's buffers. n must be in the range that getBuffer pools, which is 65 bytes
// to 8 MiB.
func bufferClass(n int) (class, size int) {
	if n <= 1<<minPooled {
		return 0, 1 << minPooled
	}
	k := bits.Len(uint(n-1)) - 1 // 1<<k is the largest power of two below n
	step := 1 << (k - 2)
	quarter := (n - 1 - 1<<k) / step // 0 to 3
	return 4*(k-minPooled) + quarter + 1, 1<<k + (quarter+1)*step
}

// getBuffer returns a buffer of n bytes, and a handle for it. The caller passes the handle to
// putBuffer when it is done with the buffer. The handle is nil if the buffer is not from a pool.
func getBuffer(n int) (b []byte, pooled *[]byte) {
	if n <= 1<<(minPooled-1) || n > 1<<maxPooled {
		return make([]byte, n), nil
	}
	class, size := bufferClass(n)
	if p, ok := bufferPools[class].Get().(*[]byte); ok {
		return (*p)[:n], p
	}
	full := make([]byte, size)
	return full[:n], &full
}

func putBuffer(p *[]byte) {
	if p != nil {
		class, _ := bufferClass(len(*p))
		bufferPools[class].Put(p)
	}
}

// maxPrealloc limits how many bytes readBody allocates before any data has arrived, whatever
// payload size the server has announced.
const maxPrealloc = 1 << 20

// readBody reads n bytes. The buffer grows as data arrives, so a server cannot cause a large
// allocation by announcing a size alone.
func readBody(r io.Reader, n int) ([]byte, error) {
	b := make([]byte, 0, min(n, maxPrealloc))
	for len(b) < n {
		if len(b) == cap(b) {
			b = append(make([]byte, 0, min(n, 4*cap(b))), b...)
		}
		end := min(n, cap(b))
		if _, err := io.ReadFull(r, b[len(b):end]); err != nil {
			return nil, err
		}
		b = b[:end]
	}
	return b, nil
}
