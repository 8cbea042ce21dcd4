package replicated

import "sync"

// Buffers are used again: new memory for each chunk takes a fifth of the processor time of a push.

var buffers = sync.Pool{}

// Buffer returns memory with any content.
func Buffer(size int) []byte {
	if b, ok := buffers.Get().(*[]byte); ok && cap(*b) >= size {
		return (*b)[:size]
	}
	return make([]byte, size)
}

// Free gives memory back, which nobody uses any more.
func Free(b []byte) {
	const small = 64 << 10 // made quickly
	if cap(b) > small {
		buffers.Put(&b)
	}
}
