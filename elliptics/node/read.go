package node

import (
	"crypto/sha512"
	"hash"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// maxBuffered is the size up to which a record is read into memory before it is
// sent. A larger one is verified first and read again while it is sent.
const maxBuffered = 16 << 20

// maxBuffered returns that limit for this connection: a peer that has not shown
// yet that it takes what it asks for has little memory.
func (c *conn) maxBuffered() uint64 {
	if c.known() {
		return maxBuffered
	}
	return peerPiece
}

// read answers with the bytes of a record. The record is the one that the io
// attribute names; the header's id has decided on the backend and the queue.
//
// Damage is found before anything is sent: bytes that do not match their
// checksum are never sent. A client that verifies what it gets itself (NOCSUM)
// gets what is on the disk, with zeros in the place of what is missing there,
// unless the record is too large for memory.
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

// readRecord reads what io asks for, makes io the attribute of the answer, and
// prepares its packet. The key is given back as soon as the record's contents
// are settled.
func (r *request) readRecord(io *wire.IOAttr) (packet, wire.Status) {
	if by := r.backend.replicator.Load(); by != nil {
		return r.readReplicated(*by, io)
	}
	return r.readStored(io)
}

// readStored is readRecord for what this node has.
func (r *request) readStored(io *wire.IOAttr) (packet, wire.Status) {
	n := r.conn.node
	if io.Flags&wire.IOCacheOnly != 0 {
		return packet{}, wire.ErrNotSupported
	}
	snap, err := r.store.Get(r.conn.alive, engine.Key(io.ID))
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
		p.data, err = r.lend(int64(size))
		if err == nil {
			err = n.inTurn(func() error { return snap.Read(p.data.b, int64(offset), io.Flags&wire.IONoChecksum != 0) })
		}
	}
	snap.Close()
	if err != nil {
		p.data.free()
		return packet{}, n.statusOf(r, err)
	}
	if io.Flags&wire.IOChecksum != 0 {
		// For an empty record the real server sends the checksum of what
		// happens to follow it on disk. 64 zero bytes is what the same server
		// expects in a compare-and-swap.
		io.Parent = [64]byte{}
		if size > 0 {
			io.Parent = sha512.Sum512(p.data.b)
		}
	}
	return p, wire.OK
}

// describeRead makes the attribute of a request for a record that of its answer.
func describeRead(io *wire.IOAttr, info engine.Info) wire.Status {
	total := info.Size
	switch {
	case info.Flags&wire.RecordUncommitted != 0:
		return wire.ErrNotFound
	case io.Offset >= max(total, 1): // from the start an empty record can be read
		return wire.ErrTooBig
	}
	size := total - min(io.Offset, total)
	if io.Size != 0 {
		size = min(size, io.Size)
	}
	io.Timestamp = wire.Time(info.Timestamp)
	io.UserFlags = info.UserFlags
	io.TotalSize = total
	io.RecordFlags = info.Flags
	io.Size = size
	return wire.OK
}

// streamRecord prepares an answer that is too large for memory.
func (r *request) streamRecord(io *wire.IOAttr, snap *engine.Snapshot, offset uint64) (packet, wire.Status) {
	var h hash.Hash
	if io.Flags&wire.IOChecksum != 0 {
		h = sha512.New()
	}
	s, err := r.verified(snap, offset, io.Size, h)
	if err != nil {
		snap.Close()
		return packet{}, r.conn.node.statusOf(r, err)
	}
	if h != nil {
		h.Sum(io.Parent[:0])
	}
	return packet{body: io, streamed: io.Size, stream: s}, wire.OK
}

// verified reads a range of a record, into h unless that is nil, and prepares
// to send it. It takes ownership of snap unless it fails.
func (r *request) verified(snap *engine.Snapshot, offset, size uint64, h hash.Hash) (*recordStream, error) {
	var err error
	r.withoutTurn(func() {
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
	if !r.conn.known() {
		piece = peerPiece
	}
	buf, err := r.lend(piece)
	if err != nil {
		return nil, err
	}
	r.backend.hold()
	return &recordStream{node: r.conn.node, backend: r.backend, snap: snap, buf: buf, offset: offset, size: size}, nil
}

// recordStream is a range of a record that is read while it is sent. It holds
// the backend and memory for one piece until then.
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
