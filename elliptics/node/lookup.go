package node

import (
	"context"
	"crypto/sha512"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// lookup executes LOOKUP, which returns the location and attributes of a record. Uncommitted and
// empty records count as missing, as in dnet_ioserv.
func lookup(r *request) wire.Status {
	n := r.conn.node
	snap, err := r.store.Get(r.conn.ctx, engine.Key(r.hdr.ID))
	if err != nil {
		return n.statusOf(r, err)
	}
	r.unlock()
	info := snap.Info()
	if info.Flags&wire.RecordUncommitted != 0 || info.Size == 0 {
		snap.Close()
		return wire.ErrNotFound
	}
	if r.hdr.Flags&diskFlags != 0 {
		r.withoutSlot(func() { err = r.checkDisk(r.conn.ctx) })
		if err != nil {
			snap.Close()
			return n.statusOf(r, err)
		}
	}
	r.describe(info, snap.Position)
	if r.hdr.Flags&wire.FlagChecksum != 0 {
		if r.info.Checksum, err = r.conn.checksum(snap); err != nil {
			snap.Close()
			return n.statusOf(r, err)
		}
	}
	snap.Close()
	r.send(packet{hdr: r.answer(), body: &r.info})
	return wire.OK
}

// describe builds the FileInfo that is the reply to a LOOKUP or a WRITE.
func (r *request) describe(info engine.Info, position func() (file string, offset uint64)) {
	file, offset := position()
	if file != "" {
		file = r.backend.prefix + file
	}
	r.info = wire.FileInfo{
		Addr:        r.conn.addr,
		RecordFlags: info.Flags,
		Size:        info.Size,
		Offset:      offset,
		Timestamp:   info.Timestamp,
		Path:        file,
	}
}

// A long record is read in pieces of pieceSize bytes. Reads for external clients use the smaller
// externalPiece, and let other requests run after each piece.
const (
	pieceSize     = 1 << 20
	externalPiece = 256 << 10
)

// lane is a fixed-size pool of buffers for reading long records piece by piece. Its size limits the
// number of pieces that are read at the same time. A reader returns its buffer after each piece, so
// concurrent readers take turns.
type lane chan []byte

func newLane(n int) lane {
	l := make(lane, n)
	for range n {
		l <- nil // buffers are allocated on first use
	}
	return l
}

// checksum returns the SHA-512 of an entire record, or 64 zero bytes for an empty record.
func (c *conn) checksum(snap *engine.Snapshot) (sum [64]byte, err error) {
	size := snap.Info().Size
	if size == 0 {
		return sum, nil
	}
	h := sha512.New()
	err = c.eachPiece(snap, 0, size, func(piece []byte) error {
		h.Write(piece)
		return nil
	})
	h.Sum(sum[:0])
	return sum, err
}

// eachPiece reads a range of a record piece by piece, and calls use with each piece. It stops if
// the connection closes.
//
// On an external connection, reads that need more than one piece run one after the other.
func (c *conn) eachPiece(snap *engine.Snapshot, offset, size uint64, use func([]byte) error) error {
	buffers, most := c.node.internalLane, uint64(pieceSize)
	if c.external {
		buffers, most = c.node.externalLane, externalPiece
	}
	if c.external && size > most {
		select {
		case c.longRead <- struct{}{}:
			defer func() { <-c.longRead }()
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
	}
	for size > 0 {
		n := min(size, most)
		if err := c.piece(buffers, snap, offset, n, most, use); err != nil {
			return err
		}
		offset += n
		size -= n
	}
	return nil
}

func (c *conn) piece(buffers lane, snap *engine.Snapshot, offset, n, most uint64, use func([]byte) error) error {
	if err := context.Cause(c.ctx); err != nil {
		return err
	}
	select {
	case buf := <-buffers:
		if buf == nil {
			buf = make([]byte, most)
		}
		began := clock()
		defer func() {
			if c.external {
				c.node.yieldToOwn(clock() - began)
			}
			buffers <- buf
		}()
		if err := c.node.readAt(snap, buf[:n], offset); err != nil {
			return err
		}
		return use(buf[:n])
	case <-c.ctx.Done():
		return context.Cause(c.ctx)
	}
}

// readAt reads from a snapshot, within the limit on concurrent disk reads.
func (n *Node) readAt(snap *engine.Snapshot, p []byte, offset uint64) error {
	return n.withDiskSlot(func() error { return snap.ReadAt(p, int64(offset)) })
}

// withDiskSlot calls the function read, within the limit on concurrent disk reads.
func (n *Node) withDiskSlot(read func() error) error {
	n.disk <- struct{}{}
	defer func() { <-n.disk }()
	return read()
}
