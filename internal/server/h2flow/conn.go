package h2flow

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// allowance is how many bytes each connection may buffer even when the memory budget of all
	// connections is exhausted, so that every connection makes progress.
	//
	// The value must exceed 4 KiB. Bytes count as buffered until net/http reports them as consumed
	// in a WINDOW_UPDATE frame, and net/http may delay that frame until the handlers have consumed
	// 4 KiB. With a smaller allowance, a connection could stay paused although its handlers have
	// consumed everything.
	allowance = 32 << 10
	// recheckInterval is how often a paused connection checks whether other connections have freed
	// memory. If the connection's own handlers free memory, the connection resumes immediately.
	recheckInterval = 250 * time.Millisecond

	// net/http sends WINDOW_UPDATE frames after every read of a request body, and each of these
	// writes wakes the client. To save wake-ups, conn delays the frames and sends them in a batch.
	// The batch is sent as soon as one of these conditions is met:
	//
	//  - The batch has waited for maxHeldTime.
	//  - The batch increases the window by at least maxHeldCredit bytes.
	//  - The size of the batch would exceed maxHeldBytes.
	//  - net/http sends a frame of another type.
	maxHeldTime   = 10 * time.Millisecond
	maxHeldCredit = window / 16
	maxHeldBytes  = 1 << 10
)

// budget tracks the total bytes of request bodies that all connections have buffered.
type budget struct {
	limit int64
	used  atomic.Int64
}

// conn is the server side of an HTTP/2 connection after the client preface. It tracks how many
// bytes of request bodies net/http has buffered, by watching the frames. An incoming DATA frame
// adds to that number. An outgoing WINDOW_UPDATE frame subtracts from it, because net/http sends
// such frames for bytes that were consumed or discarded.
//
// One Read and one Write may run concurrently with each other and with Close.
type conn struct {
	net.Conn
	budget *budget
	resume chan struct{} // wakes a paused Read when buffered bytes are released or the connection closes

	in frameScanner // tracks the incoming frames; used only by Read

	writing    sync.Mutex  // guards the fields below, and is held during writes
	flushTimer *time.Timer // sends the delayed WINDOW_UPDATE frames; created on first use
	out        frameScanner
	// opening is the increment of the connection's first WINDOW_UPDATE frame, or 0 once net/http
	// has written that frame. The first frame only enlarges the window to its full size. Unlike
	// later frames, it does not mean that data was consumed, so Write releases no bytes for it.
	opening    int
	held       []byte // WINDOW_UPDATE frames that have not been sent yet
	heldCredit int

	mu       sync.Mutex // guards the fields below
	buffered int
	closed   bool
}

func newConn(c net.Conn, b *budget) *conn {
	return &conn{Conn: c, budget: b, resume: make(chan struct{}, 1), opening: window - initialWindow}
}

// Read pauses between the header and the payload of a DATA frame for as long as no memory is
// available for the payload. The pause cannot last forever: the handlers have timeouts, and a
// request frees its buffer when it ends.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), c.in.want())])
	if n == 0 {
		return n, err
	}
	c.in.advance(p[:n])
	if c.in.atPayload() && c.in.frameType() == typeData {
		for !c.reserve(c.in.length()) {
			select {
			case <-c.resume:
			case <-time.After(recheckInterval):
			}
		}
	}
	return n, err
}

// reserve adds n to the number of buffered bytes and returns true, unless that would exceed the
// memory budget. In that case it changes nothing and returns false, and reading must pause. A
// connection that has buffered less than allowance may exceed the budget.
func (c *conn) reserve(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || n == 0 {
		return true
	}
	if c.buffered >= allowance && c.budget.used.Load()+int64(n) > c.budget.limit {
		return false
	}
	c.buffered += n
	c.budget.used.Add(int64(n))
	return true
}

// release subtracts up to n from the number of buffered bytes.
func (c *conn) release(n int) {
	c.mu.Lock()
	n = min(n, c.buffered)
	c.buffered -= n
	c.mu.Unlock()
	c.budget.used.Add(-int64(n))
	select {
	case c.resume <- struct{}{}:
	default:
	}
}

func (c *conn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	credit, onlyUpdates := c.scan(p)
	opening := min(credit, c.opening)
	c.opening -= opening
	if credit > opening {
		c.release(credit - opening)
	}
	c.heldCredit += credit
	if onlyUpdates && c.heldCredit < maxHeldCredit && len(c.held)+len(p) <= maxHeldBytes {
		c.hold(p)
		return len(p), nil
	}
	if err := c.flush(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// hold appends the outgoing bytes p to the batch of delayed WINDOW_UPDATE frames. The caller must
// have locked c.writing.
func (c *conn) hold(p []byte) {
	switch {
	case c.flushTimer == nil:
		c.flushTimer = time.AfterFunc(maxHeldTime, func() {
			c.writing.Lock()
			defer c.writing.Unlock()
			_ = c.flush() // the next Read or Write reports a broken connection
		})
	case len(c.held) == 0:
		c.flushTimer.Reset(maxHeldTime)
	}
	c.held = append(c.held, p...)
}

// flush sends the frames that were delayed. The caller must have locked c.writing.
func (c *conn) flush() (err error) {
	if len(c.held) > 0 {
		_, err = c.Conn.Write(c.held)
	}
	c.held, c.heldCredit = c.held[:0], 0
	return err
}

// scan examines the outgoing bytes p. It returns the number of bytes by which their frames increase
// the connection's window, and reports whether p consists only of WINDOW_UPDATE frames.
func (c *conn) scan(p []byte) (credit int, onlyUpdates bool) {
	onlyUpdates = true
	for len(p) > 0 {
		n := min(len(p), c.out.want())
		c.out.advance(p[:n])
		p = p[n:]
		if c.out.complete() {
			credit += c.out.connectionCredit()
			onlyUpdates = onlyUpdates && c.out.frameType() == typeWindowUpdate
		}
	}
	return credit, onlyUpdates && c.out.complete()
}

// Close gives the connection's buffered bytes back to the budget, and wakes a Read that is paused.
func (c *conn) Close() error {
	c.mu.Lock()
	c.closed = true
	buffered := c.buffered
	c.mu.Unlock()
	c.release(buffered)
	return c.Conn.Close()
}
