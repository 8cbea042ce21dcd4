package format

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"slices"
)

// ContentID identifies a Content or an Extent. It is random and never reused.
type ContentID [16]byte

// NewContentID returns a new random id.
func NewContentID() (id ContentID) {
	_, _ = rand.Read(id[:]) // crypto/rand.Read never fails
	return id
}

// String returns the id in hexadecimal.
func (id ContentID) String() string { return hex.EncodeToString(id[:]) }

// MaxChunkSize bounds the length of a chunk, in bytes.
const MaxChunkSize = 16 << 20

// Extent is a sequence of chunks from one writer. All its chunks except the final chunk have the
// same length. Each writer that appends to a file starts an extent with a new ID, so a delayed
// request of a crashed writer cannot overwrite the chunks of the next writer.
type Extent struct {
	ID    ContentID
	Chunk uint32 // size of each chunk except the last, in bytes
	Size  uint64 // total size of all chunks, in bytes
}

// Chunks returns the number of chunks.
func (e Extent) Chunks() int {
	if e.Chunk == 0 {
		return 0
	}
	return int((e.Size + uint64(e.Chunk) - 1) / uint64(e.Chunk))
}

// Content describes the chunks in which a record's data is stored. Its ID does not change when the
// content moves to another record.
type Content struct {
	ID      ContentID
	Extents []Extent
}

// Size returns the number of bytes in all extents.
func (c *Content) Size() (n uint64) {
	for _, e := range c.Extents {
		n += e.Size
	}
	return n
}

// Empty reports whether there is no extent.
func (c *Content) Empty() bool { return len(c.Extents) == 0 }

// Equal reports whether c and o have the same extents.
func (c *Content) Equal(o *Content) bool { return slices.Equal(c.Extents, o.Extents) }

func (c *Content) append(dst []byte) []byte {
	dst = append(dst, c.ID[:]...)
	dst = binary.AppendUvarint(dst, uint64(len(c.Extents)))
	for _, e := range c.Extents {
		dst = append(dst, e.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(e.Chunk))
		dst = binary.AppendUvarint(dst, e.Size)
	}
	return dst
}

func (f *fields) content() (c Content) {
	c.ID = f.id()
	n := f.count()
	if n > 0 {
		c.Extents = make([]Extent, 0, min(n, 1024))
	}
	for range n {
		e := Extent{ID: f.id()}
		chunk := f.uint()
		e.Size = f.uint()
		if chunk == 0 || chunk > MaxChunkSize || e.Size == 0 || e.Size > 1<<60 {
			f.bad = true
		}
		if f.bad {
			return c
		}
		e.Chunk = uint32(chunk)
		c.Extents = append(c.Extents, e)
	}
	return c
}
