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
	// writeStep is how many bytes of a batch are written before their progress is recorded.
	writeStep = 256 << 10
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
	step     net.Buffers // the next part of batch
	first    uint64      // the transaction number of the batch's first request
	deadline time.Time
}

// write is the writer goroutine: it sends queued requests until the connection closes. Callers send
// small requests themselves, because waking this goroutine would cost more than the write.
func (c *conn) write() {
	for {
		c.mu.Lock()
		if c.err != nil && !c.writing {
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
	if c.writing || len(c.queue) == 0 || c.err != nil {
		return false
	}
	n, size := 0, int64(0)
	for n < len(c.queue) && (n == 0 || size+c.queue[n].cost <= writeBatch) {
		size += c.queue[n].cost
		n++
	}
	c.writing = true
	c.out.gather(c.queue[:n])
	for _, p := range c.queue[:n] {
		if p.lendsPayload() {
			c.lenders = append(c.lenders, p)
		}
	}
	c.queue = slices.Delete(c.queue, 0, n)
	return true
}

// writeTaken writes the batch that take has prepared, and wakes the writer goroutine if more
// requests were queued meanwhile.
func (c *conn) writeTaken() {
	if err := c.writeSteps(); err != nil {
		c.close(err)
	}
	clear(c.out.batch) // drops the references to payloads
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.lenders)
	c.lenders = c.lenders[:0]
	c.writing = false
	c.wrote.Broadcast()
	if len(c.queue) > 0 || c.err != nil {
		c.wakeWriter()
	}
}

// gather makes the requests the next batch.
func (w *batchWriter) gather(calls []*call) {
	scratch, batch := w.scratch[:0], w.batch[:0]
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
	w.scratch, w.batch = scratch, batch
	w.first = calls[0].trans
}

// writeSteps writes the batch, and records its progress.
func (c *conn) writeSteps() error {
	for rest := c.out.batch; len(rest) > 0; {
		var size int
		rest, size = c.out.nextStep(rest)
		if err := c.sendStep(); err != nil {
			return err
		}
		if size == writeStep {
			c.fullSteps.Add(1)
		}
		c.mu.Lock()
		c.advance(c.out.first, time.Now())
		c.wrote.Broadcast()
		c.mu.Unlock()
	}
	return nil
}

// nextStep moves up to writeStep bytes from the start of buffers to w.step.
func (w *batchWriter) nextStep(buffers net.Buffers) (rest net.Buffers, size int) {
	w.step = w.step[:0]
	for len(buffers) > 0 && size < writeStep {
		n := min(len(buffers[0]), writeStep-size)
		w.step = append(w.step, buffers[0][:n])
		size += n
		buffers[0] = buffers[0][n:]
		if len(buffers[0]) == 0 {
			buffers = buffers[1:]
		}
	}
	return buffers, size
}

func (c *conn) sendStep() error {
	defer clear(c.out.step)
	// Extend the write deadline only when it gets close. Setting the deadline for each write would
	// cost as much as a small write itself.
	timeout := c.remote.client.cfg.WaitTimeout + 10*time.Second
	if now := time.Now(); c.out.deadline.Sub(now) < timeout {
		c.out.deadline = now.Add(timeout + timeout/4)
		_ = c.nc.SetWriteDeadline(c.out.deadline)
	}
	if len(c.out.step) == 1 {
		_, err := c.nc.Write(c.out.step[0])
		return err
	}
	step := c.out.step // WriteTo consumes it.
	_, err := step.WriteTo(c.nc)
	return err
}
