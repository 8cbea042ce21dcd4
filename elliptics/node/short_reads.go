package node

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// This file is the fast path for reading short records that are in the page cache. The goroutine
// that received the request reads the record itself, because waking another goroutine would take
// longer than the read. Replies to pipelined requests are sent as one batch.

// A batch is sent as soon as it has maxGathered replies or gatheredBytes bytes.
const (
	maxGathered   = 64
	gatheredBytes = 64 << 10
)

// gathered is a batch of replies that have not been passed to the outbox yet.
type gathered struct {
	encoded []byte
	n       int
}

// answerAtOnce is the fast path for a plain READ of a short, cached record. It adds the reply to
// the connection's batch without blocking. It returns false if the request needs the ordinary path.
func (c *conn) answerAtOnce(r *request) bool {
	if r.hdr.Command != wire.CmdRead || r.backend.replicator.Load() != nil || !r.hasAttr || r.data != nil || r.delay() > 0 || r.fault.affectsAnswer() {
		return false
	}
	io := &r.io
	if io.Decode(r.attr[:]) != nil || io.Flags&^wire.IONoChecksum != 0 || c.node.volatile.get(io.ID) != nil {
		return false
	}
	snap, known := r.store.Recent(engine.Key(io.ID))
	if !known {
		return false
	}
	status := wire.OK
	if snap == nil {
		status = wire.ErrNotFound
		h := r.answer()
		h.Status, h.Size = status, 0
		c.gathered.encoded = h.Append(c.gathered.encoded)
	} else if !c.gather(r, snap) {
		return false
	}
	c.gathered.n++
	c.node.stats.count(r, status)
	r.answered = true
	r.recycle()
	return true
}

// gather adds a reply with the data of a record to the batch, and closes snap. It returns false,
// and adds nothing, if the requested range is too long or cannot be read.
func (c *conn) gather(r *request, snap *engine.Snapshot) bool {
	defer snap.Close()
	encoded, ok := appendShortRead(c.gathered.encoded, r.answer(), r.io, snap)
	c.gathered.encoded = encoded
	return ok
}

// appendShortRead appends the packet that answers a read to dst. If the data is long or cannot be
// read, it returns dst unchanged, and false.
func appendShortRead(dst []byte, h *wire.Header, io wire.IOAttr, snap *engine.Snapshot) ([]byte, bool) {
	if describeRead(&io, snap.Info()) != wire.OK || io.Size > inlinePayload {
		return dst, false
	}
	h.ID, h.Size = io.ID, wire.IOAttrSize+io.Size
	row := io.Append(h.Append(dst))
	start := len(row)
	row = slices.Grow(row, int(io.Size))[:start+int(io.Size)]
	if snap.ReadAt(row[start:], int64(io.Offset)) != nil {
		return dst, false
	}
	return row, true
}

// mayGather reports whether sending the batch of replies can wait until the next request has been
// handled. That is the case if the batch is not full, and the next request is a READ that has
// already been received completely.
func (c *conn) mayGather() bool {
	if c.gathered.n >= maxGathered || len(c.gathered.encoded) >= gatheredBytes || c.br == nil || c.br.Buffered() < wire.HeaderSize+wire.IOAttrSize {
		return false
	}
	var h wire.Header
	b, err := c.br.Peek(wire.HeaderSize)
	return err == nil && h.Decode(b) == nil && h.Command == wire.CmdRead && h.Flags&wire.FlagReply == 0 && h.Size == wire.IOAttrSize
}

// sendGathered sends the gathered answers.
func (c *conn) sendGathered() {
	if g := &c.gathered; g.n > 0 {
		c.out.putAnswers(g.encoded, g.n)
		g.encoded, g.n = g.encoded[:0], 0
	}
}
