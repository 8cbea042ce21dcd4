package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

const (
	headerSize  = 160
	blockSize   = 64 << 10 // bytes of data covered by one checksum
	frameMagic  = "ELS\x01"
	maxDataSize = 1 << 32 // maximum data in one frame, in bytes
)

type frameKind uint8

const (
	kindPut    frameKind = 1
	kindDelete frameKind = 2
	kindCopy   frameKind = 3
	kindVoid   frameKind = 4
	kindMap    frameKind = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errNoFrame means that there is no valid frame at a position.
var errNoFrame = errors.New("no valid frame starts at this position")

// frame is the decoded header of a log entry.
type frame struct {
	seq     uint64
	key     Key
	kind    frameKind
	dataLen uint64
	offset  uint64
	info    Info
	keep    uint64 // in a put frame, how many leading bytes of the previous version are kept
	// prev is set in a put frame. It is the tag (see tagOf) of the record's previous version, which
	// the frame changes. It is 0 if that version is unknown, or if the frame keeps none of its
	// bytes.
	prev uint64
	// version orders the changes of a record. It is the sequence number of the frame that first
	// made the change, so in a put frame it equals frame.seq. When compaction writes a copy, map,
	// or delete frame, that frame gets a new sequence number, but keeps the original version.
	version  uint64
	durable  uint64 // frames up to this sequence number were durable when this frame was written
	tableSum uint32
	parts    *record // in a map frame, the locations of the record's extents
	reserve  int     // how many of the diskReserve files the write may use; not stored on disk
	lazy     bool    // see Change.Lazy; not stored
	deferred bool    // see Change.Deferred; not stored
	cold     bool    // see Change.Cold; not stored
}

// markVersion is the frame.version of a marker. The version tells it apart from an ordinary void
// frame, which keeps the version of the failed or dropped frame that it overwrites.
const markVersion = 1

// isMark reports whether the frame is a marker (see markVersion).
func (f *frame) isMark() bool {
	return f.kind == kindVoid && f.key == Key{} && f.dataLen == 0 && f.version == markVersion && f.seq != markVersion
}

func blocks(n uint64) uint64 { return (n + blockSize - 1) / blockSize }

func tableSize(dataLen uint64) uint64 { return 4 * blocks(dataLen) }

func frameSize(dataLen uint64) uint64 { return headerSize + tableSize(dataLen) + dataLen }

// table computes the checksum of each block of a frame's data. The data may be supplied in pieces
// of any length.
type table struct {
	sums []byte
	sum  uint32 // running checksum of the incomplete block
	fill int    // size of the incomplete block
}

func (t *table) add(d []byte) {
	for len(d) > 0 {
		n := min(len(d), blockSize-t.fill)
		t.sum = crc32.Update(t.sum, castagnoli, d[:n])
		t.fill += n
		if t.fill == blockSize {
			t.end()
		}
		d = d[n:]
	}
}

// end completes the checksum table. If the final block is only partly filled, it adds the checksum
// of that block.
func (t *table) end() {
	if t.fill > 0 {
		t.sums = binary.LittleEndian.AppendUint32(t.sums, t.sum)
		t.sum, t.fill = 0, 0
	}
}

// maxBehind limits how far frame.durable can be behind frame.seq in a stored header. The header
// stores the difference between the two sequence numbers in 24 bits.
const maxBehind = 1<<24 - 1

// lengthBits is the number of low bits of the header's length field that contain the data length.
// The remaining bits of that field contain frame.prev.
const lengthBits = 40

// tagOf shortens a record's version number to a nonzero tag of 24 bits, which fits into a frame
// header. A put frame stores the tag of the version that it is applied to, so that a replay can
// detect when that version is missing from the log.
func tagOf(version uint64) uint64 { return version%(1<<24-1) + 1 }

// seal encodes the frame's header into h, using the salt of the segment that the frame is written
// to. The buffer h must already contain the checksum table, after the space for the header.
func (f *frame) seal(h []byte, salt uint32) {
	le := binary.LittleEndian
	f.tableSum = crc32.Checksum(h[headerSize:], castagnoli)
	copy(h, frameMagic)
	le.PutUint64(h[8:], f.seq)
	copy(h[16:], f.key[:])
	behind := min(f.seq-f.durable, maxBehind)
	le.PutUint32(h[80:], uint32(f.kind)|uint32(behind)<<8)
	le.PutUint32(h[84:], f.tableSum)
	le.PutUint64(h[88:], f.dataLen|f.prev<<lengthBits)
	le.PutUint64(h[96:], f.offset)
	le.PutUint64(h[104:], f.info.Size)
	le.PutUint64(h[112:], f.info.Reserved)
	le.PutUint64(h[120:], f.info.Timestamp.Sec)
	le.PutUint64(h[128:], f.info.Timestamp.Nsec)
	le.PutUint64(h[136:], f.info.UserFlags)
	le.PutUint64(h[144:], f.info.flagsAndIndex())
	if f.kind == kindPut {
		le.PutUint64(h[152:], f.keep)
	} else {
		le.PutUint64(h[152:], f.version)
	}
	le.PutUint32(h[4:], crc32.Update(salt, castagnoli, h[8:headerSize]))
}

// decode parses and verifies the frame header in h. It does not look at the frame's data.
func (f *frame) decode(h []byte, salt uint32) error {
	le := binary.LittleEndian
	if len(h) < headerSize || string(h[:4]) != frameMagic || le.Uint32(h[4:]) != crc32.Update(salt, castagnoli, h[8:headerSize]) {
		return errNoFrame
	}
	f.seq = le.Uint64(h[8:])
	copy(f.key[:], h[16:])
	f.kind = frameKind(h[80])
	f.durable = f.seq - min(uint64(le.Uint32(h[80:])>>8), f.seq)
	f.tableSum = le.Uint32(h[84:])
	f.dataLen = le.Uint64(h[88:]) & (1<<lengthBits - 1)
	f.prev = le.Uint64(h[88:]) >> lengthBits
	f.offset = le.Uint64(h[96:])
	f.info = Info{
		Size: le.Uint64(h[104:]), Reserved: le.Uint64(h[112:]),
		Timestamp: Time{Sec: le.Uint64(h[120:]), Nsec: le.Uint64(h[128:])},
		UserFlags: le.Uint64(h[136:]),
	}
	f.info.setFlagsAndIndex(le.Uint64(h[144:]))
	if f.kind == kindPut {
		f.keep, f.version = le.Uint64(h[152:]), f.seq
	} else {
		f.keep, f.version = 0, le.Uint64(h[152:])
	}
	if f.kind < kindPut || f.kind > kindMap || f.dataLen > maxDataSize {
		return errNoFrame
	}
	return nil
}

// checkBlocks verifies whole blocks of data against a frame's checksum table.
func checkBlocks(table []byte, firstBlock uint64, data []byte) error {
	for i := uint64(0); i*blockSize < uint64(len(data)); i++ {
		block := data[i*blockSize : min((i+1)*blockSize, uint64(len(data)))]
		if binary.LittleEndian.Uint32(table[4*(firstBlock+i):]) != crc32.Checksum(block, castagnoli) {
			return fmt.Errorf("%w: checksum mismatch in block %d of a frame", ErrCorrupt, firstBlock+i)
		}
	}
	return nil
}
