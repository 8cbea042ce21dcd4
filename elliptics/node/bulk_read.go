package node

import (
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// bulkStep is the number of records that a bulk read looks up together. Other requests get a turn
// after each step.
const bulkStep = 256

// bulkRead executes BULK_READ, which reads several records. The request's payload is one
// wire.IOAttr for the request as a whole, followed by one for each key.
//
// The reply has one packet for each key. If a key cannot be read, its packet has an error status
// and no payload. That packet does not name the key, but repeats the ID of the request's header.
func bulkRead(r *request) wire.Status {
	attrs := r.payload()
	if len(attrs) < wire.IOAttrSize || len(attrs)%wire.IOAttrSize != 0 {
		return wire.ErrInvalid
	}
	// The request holds the lock for the ID in its header, but does not need that lock. The records
	// are read from snapshots.
	r.unlock()
	b := bulkReply{request: r}
	for step := range slices.Chunk(attrs[wire.IOAttrSize:], bulkStep*wire.IOAttrSize) {
		reads := make([]wire.IOAttr, len(step)/wire.IOAttrSize)
		keys := make([]engine.Key, len(reads))
		for i := range reads {
			if err := reads[i].Decode(step[i*wire.IOAttrSize:]); err != nil {
				return wire.ErrInvalid
			}
			keys[i] = engine.Key(reads[i].ID)
		}
		// An external request normally takes a CPU slot, which limits how many CPUs such requests
		// use. The limit protects the registry that embeds this node, so skip it while that
		// registry is idle.
		connected := r.conn.node.isIdle() || r.acquireSlot()
		if connected {
			r.store.GetAll(r.conn.ctx, keys, func(i int, snap *engine.Snapshot, err error) bool {
				r.io = reads[i]
				connected = b.add(snap, err)
				return connected
			})
		}
		r.releaseSlot()
		if !connected || !b.flush() {
			break
		}
	}
	return wire.OK
}

// bulkReply sends the packets of a bulk read. It sends short packets together, which saves a system
// call for each record.
type bulkReply struct {
	*request
	encoded []byte // the packets that have not been sent yet
}

// add sends or buffers the reply packet for the current key, which is in b.io. snap and err are the
// result of looking up that key. add closes snap, and returns false if the connection is broken.
func (b *bulkReply) add(snap *engine.Snapshot, err error) bool {
	if b.gather(snap, err) {
		return len(b.encoded) < gatheredBytes || b.flush()
	}
	if !b.flush() {
		return false
	}
	p, s := b.readRecord(&b.io)
	p.hdr = b.header(s)
	return b.sendMore(p)
}

// gather is the fast path of add. If the record is short or missing, gather appends the reply
// packet to b.encoded and returns true. It returns false if the record needs the ordinary read
// path, for example because it is long or damaged. (In a cluster, a damaged record may have to be
// restored from another member.) gather always closes snap.
func (b *bulkReply) gather(snap *engine.Snapshot, err error) bool {
	if snap != nil {
		defer snap.Close()
	}
	if b.io.Flags != 0 || b.fault.affectsAnswer() {
		return false
	}
	if errors.Is(err, engine.ErrNotFound) {
		b.encoded = b.header(wire.ErrNotFound).Append(b.encoded)
		return true
	}
	if err != nil {
		return false
	}
	encoded, ok := appendShortRead(b.encoded, b.header(wire.OK), b.io, snap)
	b.encoded = encoded
	return ok
}

// header returns the header of the packet that answers the read in b.io.
func (b *bulkReply) header(s wire.Status) *wire.Header {
	h := b.answer()
	h.Command = wire.CmdRead
	h.Flags |= wire.FlagMore
	h.Status = s
	h.Size = 0
	if s == wire.OK {
		h.ID = b.io.ID
	}
	return h
}

// flush sends the gathered packets. It returns false if the connection is broken.
func (b *bulkReply) flush() bool {
	sent := true
	if len(b.encoded) > 0 {
		b.withoutSlot(func() { sent = b.conn.out.putEncoded(b.encoded) })
		b.encoded = b.encoded[:0]
	}
	return sent
}
