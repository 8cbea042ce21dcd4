package node

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// This file reads request payloads into memory. An in-process connection gets its entire buffer at
// once. For external clients, three rules defend against slowloris attacks:
//
//   - A client gets no memory until the first bytes of its payload have arrived.
//   - A client that has not proved to be fast starts with a small buffer (firstStep), and must fill
//     it to get the full-size buffer. The small buffers have their own budget, so requests that
//     wait for a full-size buffer hold none of the memory that they are waiting for.
//   - A slow client loses its buffer if other requests are waiting for memory. The node skips the
//     payload, and the request fails with ErrAgain.

// firstStep is the size of the first buffer of a client that has not proved to be fast.
const firstStep = 64 << 10

// receive reads the payload of r. If the client is too slow and loses its buffer, receive skips the
// payload and returns errYielded; the connection then stays usable.
func (c *conn) receive(r *request) error {
	size, extended := r.hdr.Size, false
	if size == 0 {
		return nil
	}
	if size > uint64(c.node.cfg.MaxRequest) {
		return errTooLarge
	}
	if size > uint64(c.br.Buffered()) {
		if err := c.extend(); err != nil {
			return err
		}
		extended = true
	}
	defer func() { c.endReceive(extended) }()
	if hasIOAttr(r.hdr.Command) && size >= wire.IOAttrSize {
		// Store the attribute in the request, so that the buffer holds only the data.
		if _, err := io.ReadFull(c.br, r.attr[:]); err != nil {
			return err
		}
		r.hasAttr = true
		size -= wire.IOAttrSize
		if size == 0 {
			return nil
		}
	}
	if c.external {
		return c.receiveSteps(r, int64(size))
	}
	buf, err := c.budgets.requests.get(c.reading, int64(size), nil)
	if err != nil {
		return err
	}
	if _, err := c.fill(buf.b); err != nil {
		buf.free()
		return err
	}
	r.data = buf
	return nil
}

// receiveSteps implements receive for an external client.
func (c *conn) receiveSteps(r *request, size int64) error {
	if _, err := c.br.Peek(int(min(size, readBuffer))); err != nil {
		return err
	}
	var buf *buffer
	var err error
	if c.isFast() {
		buf, err = c.budgets.requests.get(c.reading, size, c)
	} else {
		buf, err = c.budgets.small.get(c.reading, min(size, firstStep), c)
	}
	if err != nil {
		return err
	}
	c.incoming.reset()
	have := int64(0)
	for {
		n, err := c.fill(buf.b[have:])
		have += int64(n)
		if err == nil && have < size {
			larger := c.budgets.newRequests
			if size > hugeRequest {
				larger = c.budgets.huge
			}
			var next *buffer
			if next, err = larger.get(c.reading, size, c); err == nil {
				copy(next.b, buf.b)
				buf.free()
				buf = next
				continue
			}
		}
		if err == nil {
			r.data = buf
			if size > firstStep {
				c.keepsUp.Store(true)
			}
			return nil
		}
		buf.free()
		if c.yielded(err) {
			c.node.log.Warn("skipping the request of a slow client, because other clients are waiting for memory",
				"client", c.name, "command", r.hdr.Command, "bytes", r.hdr.Size, "received", have)
			if err := c.extend(); err != nil {
				return err
			}
			if err := c.discard(uint64(size - have)); err != nil {
				return err
			}
			return errYielded
		}
		return err
	}
}

// endReceive clears the read deadline after a payload has been read. It also clears c.yielding, in
// case reclaimMemory has just asked for the payload's buffer. A request that has arrived completely
// keeps its buffer.
func (c *conn) endReceive(extended bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if (extended || c.yielding) && !c.stopping {
		_ = c.nc.SetReadDeadline(time.Time{})
	}
	c.yielding = false
}

// fill reads len(p) bytes, and extends the deadline while they keep arriving.
func (c *conn) fill(p []byte) (int, error) {
	n, fresh := 0, 0 // fresh: bytes read since the deadline was last extended
	for n < len(p) {
		if fresh >= receiveStep {
			if err := c.extend(); err != nil {
				return n, err
			}
			fresh = 0
		}
		part := p[n:min(len(p), n+8*receiveStep)]
		c.incoming.resume()
		m, err := c.br.Read(part)
		c.incoming.pause(m)
		n += m
		fresh += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// discard reads and drops size bytes.
func (c *conn) discard(size uint64) error {
	if size > uint64(c.node.cfg.MaxRequest) {
		return errTooLarge
	}
	for size > 0 {
		if err := c.extend(); err != nil {
			return err
		}
		n, err := io.CopyN(io.Discard, c.br, int64(min(size, receiveStep)))
		if err != nil {
			return err
		}
		size -= uint64(n)
	}
	return c.setReadDeadline(time.Time{})
}

// extend extends the read deadline, to give the client time for the next receiveStep bytes.
func (c *conn) extend() error {
	return c.setReadDeadline(time.Now().Add(c.node.cfg.receiveTimeout))
}

// yielded reports whether a read has failed with err because reclaimMemory wants the request's
// buffer back. If so, the client has been too slow, and yielded clears c.keepsUp.
func (c *conn) yielded(err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.yielding || !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, errYielded) {
		return false
	}
	c.yielding = false
	c.keepsUp.Store(false)
	return true
}

// isFast reports whether the client has proved to be fast, by sending a large payload or by reading
// more than a socket can buffer. In-process clients always count as fast. Fast clients have their
// own memory budgets, so they do not compete with clients that may be slow.
func (c *conn) isFast() bool {
	return !c.external || c.keepsUp.Load() || c.out.taken.Load() >= keepUpBytes
}

// keepUpBytes is the number of bytes that a client must read to prove that it is fast. It is larger
// than the kernel's socket buffers for one connection.
const keepUpBytes = 16 << 20

var errSlow = errors.New("the client is too slow and holds memory that others need")

// reclaimMemory makes the client release its buffers if it is too slow.
func (c *conn) reclaimMemory() {
	if c.out.pace.late() {
		c.node.log.Warn("disconnecting a client that does not read its replies, because other clients are waiting for memory", "client", c.name)
		c.out.abort(errSlow)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.incoming.late() && !c.stopping {
		c.yielding = true
		_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	}
}
