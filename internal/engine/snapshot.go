package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Snapshot is an immutable version of a record. It pins the record's segment files until Close.
type Snapshot struct {
	store  *DB
	key    Key
	rec    *record
	closed atomic.Bool
	read   readFunc // replaces DB.read, unless it is nil
}

func (s *DB) snapshot(key Key, r *record) (*Snapshot, bool) {
	if !s.pin(r) {
		return nil, false
	}
	return &Snapshot{store: s, key: key, rec: r}, true
}

// Info describes the record.
func (p *Snapshot) Info() Info { return p.rec.info }

// Version returns a number that changes with each change of the record. The number stays the same
// when compaction moves the record.
func (p *Snapshot) Version() uint64 { return p.rec.version }

// Position returns the location of the record: a file name relative to the store's directory, and
// an offset.
func (p *Snapshot) Position() (file string, offset uint64) { return p.store.position(p.rec) }

func (s *DB) position(r *record) (file string, offset uint64) {
	id, offset := r.segment, r.pos+headerSize
	if len(r.extents) > 0 && r.extents[0].segment != 0 {
		e := r.extents[0]
		id, offset = e.segment, e.pos+headerSize+tableSize(e.dataLen)+e.skip
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.segments[id]; g != nil {
		file = filepath.Base(g.path)
	}
	return file, offset
}

// File returns the descriptor of the record's segment, which is valid until Close, and the offset
// of the record's first byte in it. ok is false unless the whole record lies there in one piece.
// The engine never overwrites these bytes.
func (p *Snapshot) File() (fd uintptr, offset int64, ok bool) {
	if len(p.rec.extents) != 1 || p.rec.extents[0].n != p.rec.info.Size {
		return 0, 0, false
	}
	e := p.rec.extents[0]
	g, err := p.segmentOf(e)
	if err != nil {
		return 0, 0, false
	}
	fd = g.file.Fd()
	return fd, int64(e.pos + headerSize + tableSize(e.dataLen) + e.skip), fd != vfs.InvalidFd
}

// Close unpins the record's segment files. It may be called repeatedly.
func (p *Snapshot) Close() {
	if !p.closed.Swap(true) {
		p.store.unpin(p.rec)
	}
}

// Reopen reopens a closed snapshot. It returns false if compaction has removed one of its files, in
// which case the caller must get the record again.
func (p *Snapshot) Reopen() bool {
	if !p.store.pin(p.rec) {
		return false
	}
	p.closed.Store(false)
	return true
}

// ReadAt fills b from an offset within the record. It verifies every byte, and returns ErrCorrupt
// for damage; the contents of b are then undefined. Beyond the end of the record, it returns
// io.ErrUnexpectedEOF.
func (p *Snapshot) ReadAt(b []byte, off int64) error { return p.Read(b, off, false) }

// ErrNotCached means that the data is not in the page cache, or that the engine cannot tell whether
// it is.
var ErrNotCached = errors.New("the data is not in the page cache")

// ReadCached reads data from the page cache without verifying checksums. Instead of waiting for the
// disk, it returns ErrNotCached.
func (p *Snapshot) ReadCached(b []byte, off int64) error {
	p.read = readOnlyCached
	return p.Read(b, off, true)
}

// Read is like ReadAt. If salvage is true, Read does not verify checksums, and returns zeros in
// place of lost bytes. For bad sectors, see Options.CanSalvage.
func (p *Snapshot) Read(b []byte, off int64, salvage bool) error {
	readExtent := p.readExtent
	if salvage {
		readExtent = p.readRaw
	}
	if off < 0 || uint64(off)+uint64(len(b)) > p.rec.info.Size {
		return io.ErrUnexpectedEOF
	}
	at, end := uint64(off), uint64(off)+uint64(len(b))
	for _, e := range p.rec.extents {
		if e.at+e.n <= at {
			continue
		}
		if e.at >= end {
			break
		}
		if e.at > at { // a gap between extents reads as zeros
			clear(b[:e.at-at])
			b, at = b[e.at-at:], e.at
		}
		n := min(end, e.at+e.n) - at
		if err := readExtent(e, at-e.at, b[:n]); err != nil {
			return fmt.Errorf("record %x: %w", p.key[:6], err)
		}
		b, at = b[n:], at+n
	}
	clear(b)
	return nil
}

// verifyStep is the number of bytes that are read at once. It is a whole number of blocks, and
// small enough that the data is still in the processor's cache when it is verified.
const verifyStep = 4 * blockSize

// blockBuffers is a pool of buffers for data that is read only to verify a checksum.
var blockBuffers = sync.Pool{New: func() any { b := make([]byte, blockSize+headerSize+4); return &b }}

// segmentOf returns the segment that an extent is in.
func (p *Snapshot) segmentOf(e extent) (*segment, error) {
	if e.segment == 0 {
		return nil, fmt.Errorf("%w: %d bytes of the record are lost", ErrCorrupt, e.n)
	}
	p.store.mu.Lock()
	defer p.store.mu.Unlock()
	if g := p.store.segments[e.segment]; g != nil {
		return g, nil
	}
	return nil, fmt.Errorf("%w: %d bytes of the record are in segment %d, which is missing", ErrCorrupt, e.n, e.segment)
}

// readRaw is like readExtent, but does not verify checksums, and fills b with zeros if the data is
// lost.
func (p *Snapshot) readRaw(e extent, off uint64, b []byte) error {
	g, err := p.segmentOf(e)
	pos := e.pos + headerSize + tableSize(e.dataLen) + e.skip + off
	if err == nil {
		err = p.fill(g, b, pos)
	}
	if errors.Is(err, errBadSector) {
		if !p.store.opt.CanSalvage(p.rec.info.UserFlags) {
			return err
		}
		return p.store.salvage(g, b, pos)
	}
	if errors.Is(err, ErrCorrupt) {
		clear(b)
		return nil
	}
	return err
}

// readExtent fills b from an offset within an extent.
func (p *Snapshot) readExtent(e extent, off uint64, b []byte) error {
	g, err := p.segmentOf(e)
	if err != nil {
		return err
	}
	where := func(err error) error { return fmt.Errorf("%s at %d: %w", filepath.Base(g.path), e.pos, err) }
	from := e.skip + off // the offset within the frame's data
	buf := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buf)
	if e.dataLen <= blockSize { // the frame is small enough for a single read
		whole := (*buf)[:frameSize(e.dataLen)]
		if err := p.fill(g, whole, e.pos); err != nil {
			return where(err)
		}
		table, err := p.checkHeader(g, e, whole)
		if err != nil {
			return where(err)
		}
		data := whole[headerSize+tableSize(e.dataLen):]
		if err := checkBlocks(table, 0, data); err != nil {
			return where(err)
		}
		copy(b, data[from:])
		return nil
	}
	head := make([]byte, headerSize+tableSize(e.dataLen))
	if err := p.fill(g, head, e.pos); err != nil {
		return where(err)
	}
	table, err := p.checkHeader(g, e, head)
	if err != nil {
		return where(err)
	}
	base := e.pos + uint64(len(head))
	for len(b) > 0 {
		block := from / blockSize
		start := block * blockSize
		size := min(blockSize, e.dataLen-start)
		if from != start || uint64(len(b)) < size { // the caller wants only a part of this block
			data := (*buf)[:size]
			if err := p.fill(g, data, base+start); err != nil {
				return where(err)
			}
			if err := checkBlocks(table, block, data); err != nil {
				return where(err)
			}
			n := copy(b, data[from-start:])
			b, from = b[n:], from+uint64(n)
			continue
		}
		n := uint64(len(b)) / blockSize * blockSize // read whole blocks directly into b
		if start+uint64(len(b)) == e.dataLen {
			n = uint64(len(b))
		}
		n = min(max(n, size), verifyStep)
		if err := p.fill(g, b[:n], base+start); err != nil {
			return where(err)
		}
		if err := checkBlocks(table, block, b[:n]); err != nil {
			return where(err)
		}
		b, from = b[n:], from+n
	}
	return nil
}

// checkHeader verifies that the given buffer begins with the header of the frame that e refers to.
// It returns the frame's checksum table.
func (p *Snapshot) checkHeader(g *segment, e extent, head []byte) (table []byte, err error) {
	var f frame
	if err := f.decode(head, g.salt); err != nil {
		return nil, fmt.Errorf("%w: invalid frame header", ErrCorrupt)
	}
	table = head[headerSize : headerSize+tableSize(e.dataLen)]
	if f.key != p.key || f.dataLen != e.dataLen || f.tableSum != crc32.Checksum(table, castagnoli) {
		return nil, fmt.Errorf("%w: invalid frame header", ErrCorrupt)
	}
	return table, nil
}

// fill reads len(b) bytes from segment g, starting at the offset pos.
func (p *Snapshot) fill(g *segment, b []byte, pos uint64) error {
	if p.read != nil {
		return p.read(g, b, pos)
	}
	return p.store.read(g, b, pos)
}

// readOnlyCached returns ErrNotCached instead of waiting for the disk.
func readOnlyCached(g *segment, b []byte, pos uint64) error {
	if !readCached(g.file, b, int64(pos)) {
		return ErrNotCached
	}
	return nil
}

func readFull(g *segment, b []byte, pos uint64) error {
	n, err := g.file.ReadAt(b, int64(pos))
	if n == len(b) {
		return nil
	}
	if err == nil || errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: the file is truncated", ErrCorrupt)
	}
	return err
}

// position identifies a point in the log by its segment and offset.
type position struct {
	segment uint64
	offset  uint64
	seq     uint64
}

func (p position) encode() []byte {
	b := binary.AppendUvarint(nil, p.segment)
	b = binary.AppendUvarint(b, p.offset)
	return binary.AppendUvarint(b, p.seq)
}

func decodePosition(b []byte) (p position, ok bool) {
	for _, v := range []*uint64{&p.segment, &p.offset, &p.seq} {
		u, n := binary.Uvarint(b)
		if n <= 0 {
			return p, false
		}
		*v, b = u, b[n:]
	}
	return p, true
}
