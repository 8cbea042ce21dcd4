package elliptics

import (
	"net"
	"slices"
	"time"
)

const (
	// copyLimit is the size up to which payloads are copied into one buffer, so that many small
	// requests take a single write. Larger payloads are written without copying.
	copyLimit = 4 << 10
	// writeBatch bounds the total bytes of the requests that are written to the socket together.
	writeBatch = 4 << 20
	// socketBuffer is the number of bytes that can be written to any socket without blocking, even
	// if the other end does not read.
	socketBuffer = 32 << 10
)

// batchWriter holds the buffers for writing a batch of requests to the connection. It needs no
// lock, because only one goroutine uses it at a time. A goroutine owns it from a successful
// conn.take until the batch is written.
type batchWriter struct {
	socket   bool // the connection is an OS socket, which buffers writes
	scratch  []byte
	batch    net.Buffers
	deadline time.Time
}

// bufferWriter is implemented by connections that are not sockets but support vectored writes.
type bufferWriter interface {
	WriteBuffers(bufs [][]byte) (int64, error)
}

// write is the writer goroutine: it sends queued requests until the connection closes. Callers send
// small requests themselves, because waking this goroutine would cost more than the write.
func (c *conn) write() {
	for {
		c.mu.Lock()
		if c.err != nil && len(c.writing) == 0 {
			c.queue = nil
			c.mu.Unlock()
			return
		}
		taken := c.take()
		c.mu.Unlock()
		if taken {
			c.writeTaken()
		} else {
			<-c.wake
		}
	}
}

func (c *conn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// fits reports whether all unanswered requests are known to fit into the socket buffer. If they do,
// a write cannot block, even if the node stops reading. The caller must hold c.mu.
//
// c.silent means that a caller has abandoned its request. Such a request may still occupy the
// buffer without being counted in c.waiting, so fits then returns false.
func (c *conn) fits() bool { return c.out.socket && !c.silent && c.waiting <= socketBuffer }

// take moves the oldest queued requests into the next batch, unless a batch is already being
// written. If it returns true, the caller must call writeTaken. Called with c.mu held.
func (c *conn) take() bool {
	if len(c.writing) > 0 || c.err != nil {
		return false
	}
	n, size := 0, int64(0)
	for n < len(c.queue) && (n == 0 || size+c.queue[n].cost <= writeBatch) {
		size += c.queue[n].cost
		n++
	}
	c.writing = append(c.writing, c.queue[:n]...)
	c.queue = slices.Delete(c.queue, 0, n)
	return n > 0
}

// writeTaken writes the batch that take has prepared, and wakes the writer goroutine if more
// requests were queued meanwhile.
func (c *conn) writeTaken() {
	if err := c.writeCalls(c.writing); err != nil {
		c.close(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.writing)
	c.writing = c.writing[:0]
	c.wrote.Broadcast()
	if len(c.queue) > 0 || c.err != nil {
		c.wakeWriter()
	}
}

func (c *conn) writeCalls(calls []*call) error {
	scratch, batch := c.out.scratch[:0], c.out.batch[:0]
	need := 0
	for _, p := range calls {
		need += len(p.head)
		for _, d := range p.data {
			if len(d) <= copyLimit {
				need += len(d)
			}
		}
	}
	// Allocate the full size up front, so that the appends below do not reallocate scratch while
	// batch holds slices of it.
	if cap(scratch) < need {
		scratch = make([]byte, 0, need)
	}
	mark := 0
	for _, p := range calls {
		scratch = append(scratch, p.head...)
		for _, d := range p.data {
			if len(d) <= copyLimit {
				scratch = append(scratch, d...)
				continue
			}
			batch = append(batch, scratch[mark:], d)
			mark = len(scratch)
		}
	}
	if mark < len(scratch) {
		batch = append(batch, scratch[mark:])
	}
	c.out.scratch, c.out.batch = scratch, batch
	defer clear(batch) // drops the references to payloads
	// Extend the write deadline only when it gets close. Setting the deadline for each write would
	// cost as much as a small write itself.
	timeout := c.remote.client.cfg.WaitTimeout + 10*time.Second
	if now := time.Now(); c.out.deadline.Sub(now) < timeout {
		c.out.deadline = now.Add(timeout + timeout/4)
		_ = c.nc.SetWriteDeadline(c.out.deadline)
	}
	if b, ok := c.nc.(bufferWriter); ok {
		_, err := b.WriteBuffers(batch)
		return err
	}
	if len(batch) == 1 {
		_, err := c.nc.Write(batch[0])
		return err
	}
	out := batch
	_, err := out.WriteTo(c.nc)
	return err
}
