package node

import (
	"crypto/sha512"
	"hash"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// maxBuffered is the size up to which a record is read into memory before it is sent. A larger
// record is read twice: once to verify it, and again while it is sent.
const maxBuffered = 16 << 20

// maxBuffered returns the size of the largest record that is read into memory, rather than
// streamed, for this connection. The limit is much lower until the client has proved to be fast.
func (c *conn) maxBuffered() uint64 {
	if c.isFast() {
		return c.node.cfg.maxBuffered
	}
	return externalPiece
}

// read executes READ. The ID in the I/O attribute selects the record; the ID in the header has
// selected the backend and the key lock.
//
// Checksums are verified before anything is sent. A client that verifies the data itself can skip
// that step with wire.IONoChecksum. It then gets the bytes as they are on disk, with zeros for lost
// parts. A record that is too large to buffer is always verified.
func read(r *request) wire.Status {
	if !r.hasAttr {
		return wire.ErrInvalid
	}
	if err := r.io.Decode(r.attr[:]); err != nil {
		return wire.ErrInvalid
	}
	p, s := r.readRecord(&r.io)
	if s != wire.OK {
		return s
	}
	p.hdr = r.answer()
	p.hdr.ID = r.io.ID
	r.send(p)
	return wire.OK
}

// readRecord reads the range in io, updates io for the reply, and returns the reply packet. It
// unlocks the key as soon as it has a snapshot of the record.
func (r *request) readRecord(io *wire.IOAttr) (packet, wire.Status) {
	if by := r.backend.replicator.Load(); by != nil {
		return r.readReplicated(*by, io)
	}
	return r.readStored(io)
}

// readStored is like readRecord, but uses only the local store.
func (r *request) readStored(io *wire.IOAttr) (packet, wire.Status) {
	n := r.conn.node
	if io.Flags&wire.IOCacheOnly != 0 {
		return packet{}, wire.ErrNotSupported
	}
	if data := n.readVolatile(io); data != nil {
		r.unlock()
		buf, err := r.allocate(int64(len(data)))
		if err != nil {
			return packet{}, n.statusOf(r, err)
		}
		copy(buf.b, data)
		return packet{body: io, data: buf}, wire.OK
	}
	snap, err := r.store.Get(r.conn.ctx, engine.Key(io.ID))
	if err != nil {
		return packet{}, n.statusOf(r, err)
	}
	r.unlock()
	offset := io.Offset
	if s := describeRead(io, snap.Info()); s != wire.OK {
		snap.Close()
		return packet{}, s
	}
	size := io.Size
	if size > r.conn.maxBuffered() {
		return r.streamRecord(io, snap, offset)
	}
	p := packet{body: io}
	if size > 0 {
		p.data, err = r.allocate(int64(size))
		if err == nil {
			err = n.withDiskSlot(func() error { return snap.Read(p.data.b, int64(offset), io.Flags&wire.IONoChecksum != 0) })
		}
	}
	snap.Close()
	if err != nil {
		p.data.free()
		return packet{}, n.statusOf(r, err)
	}
	if io.Flags&wire.IOChecksum != 0 {
		// Send zeros as the checksum of an empty record, so that a client can use the result in a
		// compare-and-swap. dnet_ioserv expects zeros there, although its own READ reply hashes
		// whatever follows the empty record on disk.
		io.Parent = [64]byte{}
		if size > 0 {
			io.Parent = sha512.Sum512(p.data.b)
		}
	}
	return p, wire.OK
}

// describeRead converts io, in place, from the I/O attribute of a READ request to that of its
// reply. It fills in the record's metadata, and limits the size to the bytes that exist.
func describeRead(io *wire.IOAttr, info engine.Info) wire.Status {
	total := info.Size
	switch {
	case info.Flags&wire.RecordUncommitted != 0:
		return wire.ErrNotFound
	case io.Offset >= max(total, 1): // an empty record can be read at offset 0
		return wire.ErrTooBig
	}
	size := total - min(io.Offset, total)
	if io.Size != 0 {
		size = min(size, io.Size)
	}
	io.Timestamp = info.Timestamp
	io.UserFlags = info.UserFlags
	io.TotalSize = total
	io.RecordFlags = info.Flags
	io.Size = size
	return wire.OK
}

// streamRecord prepares the reply for a record that is too large to buffer in memory.
func (r *request) streamRecord(io *wire.IOAttr, snap *engine.Snapshot, offset uint64) (packet, wire.Status) {
	var h hash.Hash
	if io.Flags&wire.IOChecksum != 0 {
		h = sha512.New()
	}
	s, err := r.verifiedStream(snap, offset, io.Size, h)
	if err != nil {
		snap.Close()
		return packet{}, r.conn.node.statusOf(r, err)
	}
	if h != nil {
		h.Sum(io.Parent[:0])
	}
	return packet{body: io, streamed: io.Size, stream: s}, wire.OK
}

// verifiedStream reads a range of a record once to verify its checksums, and returns a stream that
// reads the range again to send it. If h is not nil, the first pass also writes the data to h. On
// success, the stream owns snap.
func (r *request) verifiedStream(snap *engine.Snapshot, offset, size uint64, h hash.Hash) (*recordStream, error) {
	var err error
	r.withoutSlot(func() {
		err = r.conn.eachPiece(snap, offset, size, func(piece []byte) error {
			if h != nil {
				h.Write(piece)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	piece := int64(pieceSize)
	if !r.conn.isFast() {
		piece = externalPiece
	}
	buf, err := r.allocate(piece)
	if err != nil {
		return nil, err
	}
	r.backend.hold()
	return &recordStream{node: r.conn.node, backend: r.backend, snap: snap, buf: buf, offset: offset, size: size}, nil
}

// recordStream sends a range of a record to the client, reading one piece at a time. Until the
// stream is freed, it keeps the backend open and holds the buffer for one piece.
type recordStream struct {
	node         *Node
	backend      *backend
	snap         *engine.Snapshot
	buf          *buffer
	offset, size uint64
}

func (s *recordStream) writeTo(write func(...[]byte) error) error {
	for at, left := s.offset, s.size; left > 0; {
		piece := s.buf.b[:min(left, uint64(len(s.buf.b)))]
		if err := s.node.readAt(s.snap, piece, at); err != nil {
			return err
		}
		if err := write(piece); err != nil {
			return err
		}
		at += uint64(len(piece))
		left -= uint64(len(piece))
	}
	return nil
}

func (s *recordStream) free() {
	s.buf.free()
	s.snap.Close()
	s.backend.release()
}
