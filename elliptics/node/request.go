package node

import (
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// request is one request from the packet's arrival until its last answer is
// queued. It is used again afterwards.
type request struct {
	conn *conn
	hdr  wire.Header
	cmd  *command // nil: unknown

	// The payload: for commands that begin with an io attribute, attr has its
	// bytes and data the rest.
	attr    [wire.IOAttrSize]byte
	hasAttr bool
	data    *buffer
	done    func() // called when a request of this process does not use its data any more; may be nil

	backend *backend      // held until the last answer; nil: none
	store   *engine.Store // of backend
	lock    lockMode
	locked  bool
	behind  *request // the next one in the key's queue

	began    time.Time
	fault    Fault
	answered bool
	turn     bool  // see takeTurn
	since    int64 // when it began, by clock

	// Memory for building answers.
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

// recycle gives r back for further requests.
func (r *request) recycle() {
	r.release()
	if r.done != nil {
		r.done()
	}
	*r = request{}
	requests.Put(r)
}

// payload returns what followed the header, or the io attribute.
func (r *request) payload() []byte {
	if r.data == nil {
		return nil
	}
	return r.data.b
}

// lend waits for memory for the payload of an answer.
func (r *request) lend(n int64) (buf *buffer, err error) {
	c := r.conn
	if !c.peer {
		return c.out.lend(c.alive, c.shares.answers, n, nil)
	}
	share := c.shares.newPeerAnswers
	if c.known() {
		share = c.shares.answers
	}
	r.withoutTurn(func() { buf, err = c.out.lend(c.alive, share, n, c) })
	return buf, err
}

// needAck reports whether the client asked for an acknowledge.
func (r *request) needAck() bool { return r.hdr.Flags&wire.FlagNeedAck != 0 }

// unlock lets the next request for the key run. A command calls it before its
// end once it has settled what it changes or reads.
func (r *request) unlock() {
	if r.locked {
		r.locked = false
		r.backend.queue.unlock(r)
	}
}

// release gives back everything that other requests may wait for.
func (r *request) release() {
	r.endTurn()
	r.unlock()
	r.data.free()
	r.data = nil
	if r.store != nil {
		r.backend.release()
		r.store = nil
	}
}

// answer prepares the header of an answer: the request's with REPLY instead of
// NEED_ACK. MORE is never copied from a request: the answer would have no end.
func (r *request) answer() *wire.Header {
	r.reply = r.hdr
	r.reply.Flags = r.hdr.Flags&^(wire.FlagNeedAck|wire.FlagMore) | wire.FlagReply
	r.reply.Status = wire.OK
	return &r.reply
}

// send queues the last packet of the answer. The caller may find itself
// sending for the whole connection, so nothing is held meanwhile.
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

// sendMore queues a packet that others follow, and returns false when the
// connection is broken.
func (r *request) sendMore(p packet) bool {
	p.hdr.Flags |= wire.FlagMore
	sent := false
	r.withoutTurn(func() {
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

// end finishes a request that gets no answer, or no further one.
func (r *request) end() {
	r.release()
	r.answered = true
	r.conn.out.finish()
}
