package format

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// A chunk consists of a header, a CRC-32C for each block of 64 KiB, the data, and the path of the
// record that it was written for. The header has these offsets and lengths:
//
//	 0   4  "ERc", version
//	 4   4  CRC-32C of the bytes from offset 8 to the start of the data
//	 8  16  extent ID
//	24  16  content ID
//	40   4  chunk number
//	44   4  length of the data
//	48   4  length of the path
//	52   4  CRC-32C of the path
//	56   -  one CRC-32C for each block
//
// The block checksums let a reader verify a range without reading the rest. The path and the
// content ID tell garbage collection which records may reference the chunk: the path names the
// original record, and the content ID leads to the owner log (see Owners), which names any others.
const (
	chunkMagic  = "ERc"
	ChunkHeader = 56       // length of the fixed part of the header
	BlockSize   = 64 << 10 // bytes covered by each checksum
)

// Blocks returns the number of blocks in n bytes of data.
func Blocks(n int) int { return (n + BlockSize - 1) / BlockSize }

// ChunkDataAt returns the offset of the data in a chunk that has n bytes of data.
func ChunkDataAt(n int) int { return ChunkHeader + 4*Blocks(n) }

// ChunkTable holds the checksums of a chunk's blocks.
type ChunkTable struct {
	size int
	sums []byte
}

// ParseChunk parses and verifies the header of chunk number n of the extent with the given id.
// dataSize is the expected length of the chunk's data, and the header must state the same length.
// The slice b must contain at least the entire header. The returned table aliases b.
func ParseChunk(id ContentID, n, dataSize int, b []byte) (ChunkTable, error) {
	if len(b) < ChunkDataAt(dataSize) {
		return ChunkTable{}, fmt.Errorf("%w: chunk truncated to %d bytes", ErrDamaged, len(b))
	}
	h := b[:ChunkDataAt(dataSize)]
	if string(h[:3]) == chunkMagic && h[3] != formatVersion {
		return ChunkTable{}, fmt.Errorf("chunk has format version %d, but this program supports only version %d; upgrade the program", h[3], formatVersion)
	}
	if string(h[:3]) != chunkMagic || binary.LittleEndian.Uint32(h[4:]) != crc32.Checksum(h[8:], castagnoli) ||
		ContentID(h[8:24]) != id || binary.LittleEndian.Uint32(h[40:]) != uint32(n) ||
		binary.LittleEndian.Uint32(h[44:]) != uint32(dataSize) {
		return ChunkTable{}, fmt.Errorf("%w: invalid header in chunk %d", ErrDamaged, n)
	}
	return ChunkTable{size: dataSize, sums: h[ChunkHeader:]}, nil
}

// Check verifies the checksums of data, which must consist of whole blocks of the chunk, beginning
// with block number firstBlock.
func (t ChunkTable) Check(firstBlock int, data []byte) error {
	for i := 0; i*BlockSize < len(data); i++ {
		block := data[i*BlockSize : min((i+1)*BlockSize, len(data))]
		if binary.LittleEndian.Uint32(t.sums[4*(firstBlock+i):]) != crc32.Checksum(block, castagnoli) {
			return fmt.Errorf("%w: checksum mismatch in block %d of a chunk", ErrDamaged, firstBlock+i)
		}
	}
	return nil
}

// SealChunk writes the header of a chunk into h, which must be ChunkDataAt(len(data)) bytes long.
// The stored chunk is the concatenation of h, data, and path.
func SealChunk(h []byte, id, content ContentID, number int, path string, data []byte) {
	sums := make([]uint32, 0, Blocks(len(data)))
	for block := range slices.Chunk(data, BlockSize) {
		sums = append(sums, BlockSum(0, block))
	}
	SealChunkSums(h, id, content, number, path, len(data), sums)
}

// SealChunkSums is like SealChunk, but takes the size of the data and its precomputed block
// checksums.
func SealChunkSums(h []byte, id, content ContentID, number int, path string, size int, sums []uint32) {
	copy(h, chunkMagic)
	h[3] = formatVersion
	copy(h[8:], id[:])
	copy(h[24:], content[:])
	binary.LittleEndian.PutUint32(h[40:], uint32(number))
	binary.LittleEndian.PutUint32(h[44:], uint32(size))
	binary.LittleEndian.PutUint32(h[48:], uint32(len(path)))
	binary.LittleEndian.PutUint32(h[52:], crc32.Checksum([]byte(path), castagnoli))
	for i, sum := range sums {
		binary.LittleEndian.PutUint32(h[ChunkHeader+4*i:], sum)
	}
	binary.LittleEndian.PutUint32(h[4:], crc32.Checksum(h[8:], castagnoli))
}

// BlockSum adds p to the running checksum of a block. The initial sum is 0.
func BlockSum(sum uint32, p []byte) uint32 { return crc32.Update(sum, castagnoli, p) }

// Clone returns a copy of the table that does not alias the parsed buffer.
func (t ChunkTable) Clone() ChunkTable {
	t.sums = bytes.Clone(t.sums)
	return t
}

// CheckChunk verifies every byte of an entire stored chunk, which is given in b.
func CheckChunk(id ContentID, n, dataSize int, b []byte) error {
	t, err := ParseChunk(id, n, dataSize, b)
	if err != nil {
		return err
	}
	at := ChunkDataAt(dataSize)
	pathLen := int(binary.LittleEndian.Uint32(b[48:]))
	if len(b)-at-dataSize != pathLen || crc32.Checksum(b[at+dataSize:], castagnoli) != binary.LittleEndian.Uint32(b[52:]) {
		return fmt.Errorf("%w: invalid path in a chunk", ErrDamaged)
	}
	return t.Check(0, b[at:at+dataSize])
}

// ChunkName is the identity of a chunk, as stored in its header.
type ChunkName struct {
	Extent, Content ContentID
	Number          int
	Size            int // length of the chunk's data, in bytes
	PathLen         int // length of the record's path, which is stored after the data, in bytes
}

// ParseChunkName parses the fixed part of a chunk header, but does not verify its checksum. To
// detect corruption, the caller must build the chunk's key from the result (see ChunkKey), and
// check that the key hashes to the Elliptics ID from which the header was read.
func ParseChunkName(h []byte) (n ChunkName, err error) {
	if len(h) < ChunkHeader || string(h[:3]) != chunkMagic {
		return n, fmt.Errorf("%w: the data is not a chunk", ErrDamaged)
	}
	n.Extent, n.Content = ContentID(h[8:24]), ContentID(h[24:40])
	n.Number = int(binary.LittleEndian.Uint32(h[40:]))
	n.Size = int(binary.LittleEndian.Uint32(h[44:]))
	n.PathLen = int(binary.LittleEndian.Uint32(h[48:]))
	return n, nil
}
