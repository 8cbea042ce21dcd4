package node

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// outbox is the FIFO send queue of one connection. It has no goroutine of its own, but uses flat
// combining. If a goroutine queues a packet while nothing is being sent, that goroutine becomes the
// sender. It sends its own packet, and then, in batches, the packets that other goroutines have
// queued in the meantime.
//
// The size of the queue is limited by the method admit and by the memory budgets. A client that
// does not read for sendTimeout is disconnected.
type outbox struct {
	nc     net.Conn
	step   int    // maximum bytes in one write
	broken func() // called once, when the connection breaks

	// The next three fields serve to detect slow external clients. The field external is true if
	// the client is outside this process, pace tracks how fast the client reads, and taken is the
	// number of bytes that it has read.
	external bool
	pace     pace
	taken    atomic.Int64

	mu       sync.Mutex
	changed  sync.Cond // signaled when a request finishes, the queue shrinks, or err is set
	queued   batch     // the next batch to send
	sending  bool
	ahead    *semaphore.Weighted // this connection's budget for reply payloads
	size     int64               // bytes that are queued or being sent
	inflight int                 // requests that were admitted and are not finished
	err      error               // why the connection is broken; once it is set, nothing more is sent

	// Only the goroutine that is currently sending uses the fields below.
	sent     batch
	vec      [][]byte
	rest     net.Buffers // unwritten part of vec
	deadline time.Time
}

// batch is a sequence of packets to send. Headers and small payloads are copied into the field
// inline. Large payloads are not copied, and the field parts refers to them instead.
type batch struct {
	inline   []byte
	parts    []part
	finished int // number of requests whose last packet is in this batch
}

// part is a large payload in a batch, either a buffer or a stream. The field at is the offset in
// the batch's inline data where the payload is inserted.
type part struct {
	at     int
	buf    *buffer
	stream stream
}

// stream is a payload that is produced while it is sent.
type stream interface {
	writeTo(write func(...[]byte) error) error
	free() // called exactly once, whether or not the stream was sent
}

const (
	// inlinePayload is the largest payload that is copied into the batch instead of being sent by
	// reference.
	inlinePayload = 8 << 10
	// maxInflight limits the running and queued requests of one connection. Further requests wait
	// in the socket.
	maxInflight = 512
	// sendTimeout is how long a client may take to read the data of one write. A write has at most
	// sendStep bytes for an in-process client, and at most externalStep bytes for an external
	// client.
	sendTimeout  = 60 * time.Second
	sendStep     = 4 << 20
	externalStep = 256 << 10
	// streamBacklog is the number of queued bytes above which a reply with many packets, such as an
	// iterator's, waits before it queues its next packet.
	streamBacklog = 1 << 20
	// maxAhead limits the total bytes of the reply payloads that one connection holds in memory.
	// The limit is high enough to read one large payload from the disk while another is being sent.
	// A higher limit would not be faster, and would let a stalled client hold memory that others
	// need. freshAhead is the lower limit for a client that has not yet proved to be fast.
	maxAhead   = 8 << 20
	freshAhead = 512 << 10
	// maxKeptBuffer is the largest batch buffer that is kept for reuse.
	maxKeptBuffer = 256 << 10
)

func newOutbox(nc net.Conn, outside bool, broken func()) *outbox {
	o := &outbox{nc: nc, external: outside, step: sendStep, broken: broken, ahead: semaphore.NewWeighted(maxAhead)}
	if outside {
		o.step = externalStep
	}
	o.changed.L = &o.mu
	return o
}

// admit waits until the connection may have one more request in flight, and then increments the
// number of such requests. It returns false if the connection is broken.
func (o *outbox) admit() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.inflight >= maxInflight && o.err == nil {
		o.changed.Wait()
	}
	if o.err != nil {
		return false
	}
	o.inflight++
	return true
}

// allocate waits for a buffer for a reply payload, and fails if the connection is broken. The
// caller must queue or free the buffer.
//
// The buffers of one connection share a budget of maxAhead bytes.
func (o *outbox) allocate(ctx context.Context, m *memory, n int64, holder *conn) (*buffer, error) {
	part := min(n, maxAhead)
	if holder != nil && !holder.isFast() {
		// Until the client has proved to be fast, scale up the charge so that its buffers are
		// limited to freshAhead bytes in total.
		part = min(n*(maxAhead/freshAhead), maxAhead)
	}
	if err := o.ahead.Acquire(ctx, part); err != nil {
		return nil, err
	}
	o.mu.Lock()
	broken := o.err != nil
	o.mu.Unlock()
	buf, err := (*buffer)(nil), context.Canceled
	if !broken {
		buf, err = m.get(ctx, n, holder)
	}
	if err != nil {
		o.ahead.Release(part)
		return nil, err
	}
	buf.ahead, buf.part = o.ahead, part
	return buf, nil
}

// finish ends a request that sends no further packet.
func (o *outbox) finish() {
	o.mu.Lock()
	o.inflight--
	o.changed.Broadcast()
	o.mu.Unlock()
}

// packet is a packet to send. It consists of a header, an optional protocol structure such as a
// wire.IOAttr, and an optional payload. The outbox sets Header.Size.
type packet struct {
	hdr  *wire.Header // the header; nil if the field stream produces the header too
	body appender     // an optional protocol structure that follows the header
	data *buffer      // an optional payload; the outbox takes ownership of it
	// stream, if set, produces the rest of the payload, and streamed is the number of bytes that it
	// produces. The outbox takes ownership of the stream.
	stream   stream
	streamed uint64
	last     bool // the last packet of its request
}

type appender interface{ Append([]byte) []byte }

// free releases the memory of a packet that is not sent.
func (p *packet) free() {
	p.data.free()
	if p.stream != nil {
		p.stream.free()
	}
}

var noHeader [wire.HeaderSize]byte

// put queues p. If no other goroutine is sending, put also sends everything that is queued.
func (o *outbox) put(p packet) {
	if o.queue(p) {
		o.send()
	}
}

// queue adds p to the next batch. It returns true if no goroutine is sending, in which case the
// caller becomes the sender and must call send.
func (o *outbox) queue(p packet) (send bool) {
	o.mu.Lock()
	if o.err != nil {
		o.mu.Unlock()
		p.free()
		if p.last {
			o.finish()
		}
		return false
	}
	b := &o.queued
	start := len(b.inline)
	if p.hdr != nil {
		b.inline = append(b.inline, noHeader[:]...)
	}
	if p.body != nil {
		b.inline = p.body.Append(b.inline)
	}
	var borrowed *buffer
	large := uint64(0)
	if p.data != nil {
		if len(p.data.b) <= inlinePayload {
			b.inline = append(b.inline, p.data.b...)
			borrowed = p.data
		} else {
			b.parts = append(b.parts, part{at: len(b.inline), buf: p.data})
			large = uint64(len(p.data.b))
		}
	}
	if p.stream != nil {
		b.parts = append(b.parts, part{at: len(b.inline), stream: p.stream})
	}
	if p.hdr != nil {
		p.hdr.Size = uint64(len(b.inline)-start-wire.HeaderSize) + large + p.streamed
		p.hdr.Append(b.inline[:start]) // overwrite the placeholder header
	}
	o.size += int64(len(b.inline)-start) + int64(large)
	if p.last {
		b.finished++
	}
	send = !o.sending
	o.sending = true
	o.mu.Unlock()
	borrowed.free()
	return send
}

// putAnswers queues packets that are already encoded. n is the number of requests that these
// packets finish.
//
// If no goroutine is sending, the caller sends the packets. Unlike put, it does not go on to send
// packets that others have queued in the meantime. It starts a new goroutine for those, so that
// they do not delay the caller.
func (o *outbox) putAnswers(row []byte, n int) {
	o.mu.Lock()
	if o.err != nil {
		o.inflight -= n
		o.changed.Broadcast()
		o.mu.Unlock()
		return
	}
	o.queued.inline = append(o.queued.inline, row...)
	o.queued.finished += n
	o.size += int64(len(row))
	send := !o.sending
	o.sending = true
	o.mu.Unlock()
	if !send {
		return
	}
	o.pace.reset()
	for o.sendQueued() {
		if o.backlog() > 0 { // other requests have queued packets, which may take long to send
			go o.send()
			return
		}
	}
}

// putStream is like put, for a reply that consists of many packets. It first waits while more than
// streamBacklog bytes are queued. It returns false if the connection is broken.
func (o *outbox) putStream(p packet) bool {
	ok := o.awaitRoom()
	o.put(p)
	return ok
}

// putEncoded is like putStream, for packets that are already encoded.
func (o *outbox) putEncoded(row []byte) bool {
	ok := o.awaitRoom()
	o.putAnswers(row, 0)
	return ok
}

func (o *outbox) awaitRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.size > streamBacklog && o.err == nil {
		o.changed.Wait()
	}
	return o.err == nil
}

// send writes batches until the queue is empty.
func (o *outbox) send() {
	o.pace.reset()
	for o.sendQueued() {
	}
}

// sendQueued writes one batch. It returns false if the queue is empty or the connection is broken.
// The calling goroutine is then no longer the sender.
func (o *outbox) sendQueued() bool {
	o.mu.Lock()
	if o.err != nil || (len(o.queued.inline) == 0 && len(o.queued.parts) == 0) {
		o.sending = false
		o.drop(&o.queued)
		o.size = 0
		o.changed.Broadcast()
		o.mu.Unlock()
		return false
	}
	o.sent, o.queued = o.queued, o.sent
	size := o.size
	o.mu.Unlock()

	err := o.write(&o.sent)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.size -= size
	o.drop(&o.sent)
	if err != nil {
		o.fail(err)
	}
	o.changed.Broadcast()
	return true
}

// drop empties b, frees its buffers, and finishes its requests. o.mu must be held.
func (o *outbox) drop(b *batch) {
	for i := range b.parts {
		p := &b.parts[i]
		p.buf.free()
		if p.stream != nil {
			p.stream.free()
		}
		*p = part{}
	}
	if cap(b.inline) > maxKeptBuffer {
		b.inline = nil
	}
	o.inflight -= b.finished
	b.inline = b.inline[:0]
	b.parts = b.parts[:0]
	b.finished = 0
}

// fail marks the connection as broken and closes it, which stops its reader. o.mu must be held.
func (o *outbox) fail(err error) {
	if o.err == nil {
		o.err = err
		o.changed.Broadcast()
		o.broken()
	}
	o.nc.Close()
}

// backlog returns how many bytes wait to be sent.
func (o *outbox) backlog() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.size
}

// abort is like fail, for callers that do not hold o.mu.
func (o *outbox) abort(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fail(err)
}

// idle waits until no request is in flight and nothing is being sent.
func (o *outbox) idle() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.inflight > 0 || o.sending {
		o.changed.Wait()
	}
}

func (o *outbox) write(b *batch) error {
	pos := 0
	vec := o.vec[:0]
	size := 0
	add := func(p []byte) error {
		for len(p) > 0 {
			if size == o.step {
				if err := o.writeVec(vec); err != nil {
					return err
				}
				vec, size = vec[:0], 0
			}
			n := min(len(p), o.step-size)
			vec = append(vec, p[:n])
			size += n
			p = p[n:]
		}
		return nil
	}
	for i := range b.parts {
		p := &b.parts[i]
		if err := add(b.inline[pos:p.at]); err != nil {
			return err
		}
		pos = p.at
		if p.stream != nil {
			if err := o.writeVec(vec); err != nil {
				return err
			}
			vec, size = vec[:0], 0
			if err := p.stream.writeTo(o.writeAll); err != nil {
				return err
			}
			continue
		}
		if err := add(p.buf.b); err != nil {
			return err
		}
	}
	if err := add(b.inline[pos:]); err != nil {
		return err
	}
	err := o.writeVec(vec)
	clear(vec)
	o.vec = vec[:0]
	return err
}

func (o *outbox) writeVec(vec [][]byte) error {
	if len(vec) == 0 {
		return nil
	}
	// Extend the write deadline only when it gets close. Setting the deadline for each write would
	// cost more than a small write itself.
	if now := time.Now(); o.deadline.Sub(now) < sendTimeout {
		o.deadline = now.Add(sendTimeout + sendTimeout/4)
		if err := o.nc.SetWriteDeadline(o.deadline); err != nil {
			return err
		}
	}
	if o.external {
		o.pace.resume()
		n, err := o.writeTo(vec)
		o.pace.pause(n)
		o.taken.Add(int64(n))
		return err
	}
	_, err := o.writeTo(vec)
	return err
}

// writeAll writes buffers of any size to the connection, at most o.step bytes at a time. It is the
// write function that is passed to stream.writeTo.
func (o *outbox) writeAll(bufs ...[]byte) error {
	for _, b := range bufs {
		for len(b) > 0 {
			n := min(len(b), o.step)
			if err := o.writeVec([][]byte{b[:n]}); err != nil {
				return err
			}
			b = b[n:]
		}
	}
	return nil
}

func (o *outbox) writeTo(vec [][]byte) (int, error) {
	if len(vec) == 1 {
		return o.nc.Write(vec[0])
	}
	o.rest = vec
	n, err := o.rest.WriteTo(o.nc)
	return int(n), err
}
