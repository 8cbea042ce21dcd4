package node

import (
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// request holds the state of a request from its arrival until its last reply is queued. Requests
// are pooled.
type request struct {
	conn *conn
	hdr  wire.Header
	cmd  *command // nil for an unknown command

	// If the payload begins with an I/O attribute, attr holds it and data holds the rest. Otherwise
	// data holds the entire payload.
	attr    [wire.IOAttrSize]byte
	hasAttr bool
	data    *buffer
	done    func() // optional; called when an in-process request no longer uses its data

	backend *backend   // the request's backend, kept open until the last reply; nil if the command needs none
	store   *engine.DB // the backend's store
	lock    lockMode
	locked  bool
	next    *request // next request in the key's queue

	began    time.Time
	fault    Fault
	answered bool
	deferred bool  // see engine.Change.Deferred
	hasSlot  bool  // whether the request holds a CPU slot; see acquireSlot
	since    int64 // when the CPU slot was acquired, as returned by the function clock

	// Scratch space for building replies.
	reply wire.Header
	io    wire.IOAttr
	info  wire.FileInfo
}

var requests = sync.Pool{New: func() any { return new(request) }}

func newRequest(c *conn) *request {
	r := requests.Get().(*request)
	r.conn = c
	return r
}

// recycle returns r to the pool.
func (r *request) recycle() {
	r.release()
	if r.done != nil {
		r.done()
	}
	*r = request{}
	requests.Put(r)
}

// payload returns the request's data. It excludes the header and, for commands that have one, the
// leading I/O attribute.
func (r *request) payload() []byte {
	if r.data == nil {
		return nil
	}
	return r.data.b
}

// allocate waits for a buffer for a reply payload.
func (r *request) allocate(n int64) (buf *buffer, err error) {
	c := r.conn
	if !c.external {
		return c.out.allocate(c.ctx, c.budgets.replies, n, nil)
	}
	share := c.budgets.newReplies
	if c.isFast() {
		share = c.budgets.replies
	}
	r.withoutSlot(func() { buf, err = c.out.allocate(c.ctx, share, n, c) })
	return buf, err
}

// needAck reports whether the client asked for an acknowledgement.
func (r *request) needAck() bool { return r.hdr.Flags&wire.FlagNeedAck != 0 }

// unlock lets the next request for the key run. Commands call it as early as they can: a read as
// soon as it has a snapshot of the record, and a write as soon as no later write can overtake it.
func (r *request) unlock() {
	if r.locked {
		r.locked = false
		r.backend.queue.unlock(r)
	}
}

// release frees the request's CPU slot, key lock, and other shared resources, for which other
// requests may be waiting.
func (r *request) release() {
	r.releaseSlot()
	r.unlock()
	r.data.free()
	r.data = nil
	if r.store != nil {
		r.backend.release()
		r.store = nil
	}
}

// answer returns the header for a reply. The header is a copy of the request's header, with the
// flag REPLY instead of NEED_ACK. If the request has the flag MORE, answer clears it in the copy,
// because the client would otherwise wait forever for further packets.
func (r *request) answer() *wire.Header {
	r.reply = r.hdr
	r.reply.Flags = r.hdr.Flags&^(wire.FlagNeedAck|wire.FlagMore) | wire.FlagReply
	r.reply.Status = wire.OK
	return &r.reply
}

// send queues the last packet of the reply. Queuing can take long, because this goroutine may have
// to write the queued packets of other requests to the socket. send therefore releases the
// request's resources first.
func (r *request) send(p packet) {
	r.release()
	r.answered = true
	p.last = true
	if r.fault.affectsAnswer() {
		r.sendFaulty(p)
		return
	}
	r.conn.out.put(p)
}

// sendMore queues a packet that is not the last of the reply. It returns false if the connection is
// broken.
func (r *request) sendMore(p packet) bool {
	p.hdr.Flags |= wire.FlagMore
	sent := false
	r.withoutSlot(func() {
		if r.fault.affectsAnswer() {
			sent = r.sendFaulty(p)
		} else {
			sent = r.conn.out.putStream(p)
		}
	})
	return sent
}

// ack sends an empty last packet.
func (r *request) ack(s wire.Status) {
	h := r.answer()
	h.Status = s
	r.send(packet{hdr: h})
}

// end finishes a request without sending another packet.
func (r *request) end() {
	r.release()
	r.answered = true
	r.conn.out.finish()
}
