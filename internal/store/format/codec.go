package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// Every encoded record starts with a header of frameHeader bytes: four bytes for the kind and the
// format version, and the CRC-32C of the body. The header and the body together are called a frame.
const frameHeader = 8

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged means that stored bytes are corrupted. A second read, or another group, may return
// intact data.
var ErrDamaged = errors.New("damaged record")

// formatVersion is the version that is stored after the three-byte magic string of an encoded
// record or chunk. Only the records of evicted blobs have a different version (evictedVersion).
const formatVersion = 1

func beginFrame(magic string) []byte {
	b := make([]byte, frameHeader, 256)
	copy(b, magic)
	b[3] = formatVersion
	return b
}

func endFrame(b []byte) []byte {
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[frameHeader:], castagnoli))
	return b
}

func openFrame(magic string, b []byte) (*fields, error) {
	if len(b) < frameHeader {
		return nil, fmt.Errorf("%w: truncated to %d bytes", ErrDamaged, len(b))
	}
	if binary.LittleEndian.Uint32(b[4:]) != crc32.Checksum(b[frameHeader:], castagnoli) {
		return nil, fmt.Errorf("%w: checksum mismatch", ErrDamaged)
	}
	if string(b[:3]) != magic {
		return nil, fmt.Errorf("%w: unexpected kind of record", ErrDamaged)
	}
	if b[3] < formatVersion { // The checksum does not cover the version.
		return nil, fmt.Errorf("%w: no format version", ErrDamaged)
	}
	if b[3] != formatVersion && (magic != fileMagic || b[3] != evictedVersion) {
		return nil, fmt.Errorf("record has format version %d, which this program does not support; upgrade the program", b[3])
	}
	return &fields{b: b[frameHeader:]}, nil
}

// fields decodes the varints and byte strings of a record body. It remembers whether any field was
// invalid, so the caller needs to check for an error only once, at the end.
type fields struct {
	b   []byte
	bad bool
}

func (f *fields) uint() uint64 {
	v, n := binary.Uvarint(f.b)
	if n <= 0 {
		f.bad, f.b = true, nil
		return 0
	}
	f.b = f.b[n:]
	return v
}

// bytes reads a byte string. The result aliases the input, and is nil if the string is empty.
func (f *fields) bytes() []byte {
	n := f.uint()
	if n > uint64(len(f.b)) {
		f.bad, f.b = true, nil
		return nil
	}
	if n == 0 {
		return nil
	}
	v := f.b[:n:n]
	f.b = f.b[n:]
	return v
}

func (f *fields) id() (id ContentID) {
	if len(f.b) < len(id) {
		f.bad, f.b = true, nil
		return id
	}
	copy(id[:], f.b)
	f.b = f.b[len(id):]
	return id
}

// count reads the number of items in a sequence. Each item takes at least one byte, so a valid
// count cannot exceed the number of remaining bytes.
func (f *fields) count() int {
	n := f.uint()
	if n > uint64(len(f.b)) {
		f.bad, f.b = true, nil
		return 0
	}
	return int(n)
}

func (f *fields) err() error {
	if f.bad || len(f.b) != 0 {
		return fmt.Errorf("%w: its fields cannot be decoded", ErrDamaged)
	}
	return nil
}

// appendLength prefixes a record with its length, for appending to a log.
func appendLength(record []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(make([]byte, 0, 4+len(record)), uint32(len(record))), record...)
}

// cutLength splits a log into its first length-prefixed record and the remaining bytes.
func cutLength(log []byte) (record, rest []byte, err error) {
	if len(log) < 4 {
		return nil, nil, fmt.Errorf("%w: truncated to %d bytes", ErrDamaged, len(log))
	}
	n := binary.LittleEndian.Uint32(log)
	if uint64(n) > uint64(len(log)-4) {
		return nil, nil, fmt.Errorf("%w: a log entry is truncated to %d of %d bytes", ErrDamaged, len(log)-4, n)
	}
	return log[4 : 4+n], log[4+n:], nil
}

func appendBytes[T ~string | ~[]byte](dst []byte, v T) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(v)))
	return append(dst, v...)
}

// ValidFrame reports whether b is a frame of any kind with a valid checksum and a known version.
func ValidFrame(b []byte) bool {
	if len(b) < frameHeader {
		return false
	}
	_, err := openFrame(string(b[:3]), b)
	return err == nil
}
