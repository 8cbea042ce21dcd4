package delta

import (
	"encoding/binary"
	"io"
	"slices"
)

const (
	// A bitReader reads minRead bytes after a seek. While it reads on, the size doubles up to
	// maxRead, which saves round trips to networked storage.
	minRead = 64 << 10
	maxRead = 1 << 20
	// wordBits is how many bits can be read or written at once, from any position in a byte.
	wordBits = 56
	wordSize = 8
)

// bitReader reads a file from any bit position. Like gzip, it begins with the lowest bit of each
// byte. It returns zeros beyond the end of the file, and after an error.
type bitReader struct {
	pos, end int64 // in bits
	err      error

	file   *io.SectionReader
	budget *budget
	buf    []byte
	offset int64 // the position of buf in the file, in bytes
}

func newBitReader(file *io.SectionReader, b *budget) *bitReader {
	return &bitReader{end: 8 * file.Size(), file: file, budget: b}
}

// peek returns at least the next wordBits bits, without advancing.
func (r *bitReader) peek() uint64 {
	i := r.pos>>3 - r.offset
	if i < 0 || i+wordSize > int64(len(r.buf)) {
		r.fill()
		i = 0
	}
	return binary.LittleEndian.Uint64(r.buf[i:]) >> (r.pos & 7)
}

func (r *bitReader) fill() {
	offset := r.pos >> 3
	size := minRead
	if offset >= r.offset && offset < r.offset+int64(len(r.buf))+minRead {
		size = min(max(2*len(r.buf), minRead), maxRead)
	}
	inFile := max(0, r.file.Size()-offset)
	size = int(min(int64(size), inFile+wordSize))
	r.offset = offset
	r.buf = slices.Grow(r.buf[:0], size)[:size]
	r.budget.spend(size * readCost)

	n := 0
	if r.err == nil {
		n, r.err = io.ReadFull(io.NewSectionReader(r.file, offset, inFile), r.buf[:min(int64(size), inFile)])
	}
	clear(r.buf[n:])
}

// peekBytes returns at least one byte from the current position, which must begin a byte.
func (r *bitReader) peekBytes() []byte {
	r.peek()
	return r.buf[r.pos>>3-r.offset:]
}

// take reads a number of n bits, where n is at most wordBits.
func (r *bitReader) take(n uint) uint64 {
	v := lowBits(r.peek(), n)
	r.pos += int64(n)
	return v
}

func (r *bitReader) skipBytes(n int64) { r.pos += 8 * n }

// align skips the rest of the current byte.
func (r *bitReader) align() { r.pos = roundUpToByte(r.pos) }

func roundUpToByte(bits int64) int64 { return (bits + 7) &^ 7 }

func lowBits(v uint64, n uint) uint64 { return v & (1<<n - 1) }

// bitWriter appends bits to a buffer.
type bitWriter struct {
	buf         []byte // the complete bytes
	pending     uint64 // the bits of the incomplete byte
	pendingBits uint
}

// put writes a number of n bits, where n is at most wordBits.
func (w *bitWriter) put(v uint64, n uint) {
	word := w.pending | v<<w.pendingBits
	bits := w.pendingBits + n
	// Appending a whole word and dropping its unused bytes is faster than a loop.
	length := len(w.buf) + int(bits/8)
	w.buf = binary.LittleEndian.AppendUint64(w.buf, word)[:length]
	w.pending = word >> (bits &^ 7)
	w.pendingBits = bits % 8
}

// pad completes the last byte with zeros.
func (w *bitWriter) pad() { w.put(0, (8-w.pendingBits)%8) }

// copyFrom writes the next n bits of r.
func (w *bitWriter) copyFrom(r *bitReader, n int64) {
	for ; n > 0; n -= wordBits {
		part := uint(min(n, wordBits))
		w.put(r.take(part), part)
	}
}
