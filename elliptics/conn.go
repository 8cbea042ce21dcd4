package elliptics

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// conn is one connection. Requests are pipelined: queued requests are sent in batches, see
// sending.go, and a reader goroutine matches each packet to its call by transaction number.
//
// Lock order: Client.mu, then conn.mu. Neither is held during socket I/O.
type conn struct {
	remote    *remote
	nc        net.Conn
	br        *bufio.Reader
	budget    *semaphore.Weighted // limits the bytes of unanswered requests to Config.MaxQueued
	wake      chan struct{}       // wakes the writer goroutine when requests are queued
	lastHeard atomic.Int64        // when the latest bytes arrived, in Unix nanoseconds
	fullSteps atomic.Int64        // how often the socket has accepted writeStep bytes
	pinging   atomic.Bool         // a ping is in flight

	mu      sync.Mutex
	pending map[uint64]*call
	queue   []*call
	writing bool       // a batch is being sent
	lenders []*call    // the calls of that batch that lend their payloads
	wrote   *sync.Cond // signaled when a batch, or a step of it, has been sent
	err     error      // why the connection closed; nil while it is open
	waiting int64      // total size (outgoing.cost) of the requests whose callers still wait for a reply
	silent  bool       // a caller stopped waiting for its reply, and no reply has arrived since
	burst   period     // the latest requests
	moved   period     // the latest progress, which not every pending call knows yet

	out batchWriter
}

func newConn(r *remote, nc net.Conn) *conn {
	c := &conn{
		remote: r, nc: nc, br: bufio.NewReaderSize(nc, 64<<10),
		budget:  semaphore.NewWeighted(r.client.cfg.MaxQueued),
		wake:    make(chan struct{}, 1),
		pending: make(map[uint64]*call),
	}
	c.wrote = sync.NewCond(&c.mu)
	switch nc.(type) {
	case *net.TCPConn, *net.UnixConn:
		c.out.socket = true
	}
	c.lastHeard.Store(time.Now().UnixNano())
	return c
}

// serve runs the connection until it ends, and returns why it ended.
func (c *conn) serve() error {
	if c.remote.name.Family != wire.FamilyUnix {
		ctx, cancel := context.WithCancel(c.remote.ctx)
		defer cancel()
		c.remote.client.spawn(func() { c.closeAfterOutage(ctx) })
	}
	written := make(chan struct{})
	go func() {
		defer close(written)
		c.write()
	}()
	c.close(closeReason(c.read()))
	<-written
	// Fail the pending calls. Their callers may then reuse the request payloads, which is safe
	// because the writer goroutine has stopped.
	c.mu.Lock()
	pending := c.pending
	c.pending = nil
	err := c.err
	c.mu.Unlock()
	for _, p := range pending {
		p.finish(lostError(err))
	}
	return err
}

// closeReason replaces io.EOF by an error that users understand.
func closeReason(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the node closed the connection")
	}
	return err
}

// lostError returns the error of a call whose connection ended before the reply arrived.
func lostError(err error) error {
	return fmt.Errorf("%w: %w", wire.ErrConnectionReset, closeReason(err))
}

// close closes the connection, and records err as the reason unless an earlier call has recorded
// one.
func (c *conn) close(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.mu.Unlock()
	c.nc.Close()
	c.wakeWriter()
}

// outgoing is a request to send.
type outgoing struct {
	header wire.Header
	attr   *wire.IOAttr
	data   [][]byte
}

// send sends a request and waits for the complete reply. It fails when the request makes no
// progress for the duration of timeout, or when ctx ends. Once send has returned, the caller may
// reuse the slices in data. The returned call has at least one packet and may be released with
// free.
func (c *conn) send(ctx context.Context, h wire.Header, attr *wire.IOAttr, data [][]byte, timeout time.Duration) (answer *call, err error) {
	c.sendAll(ctx, []outgoing{{h, attr, data}}, timeout, func(_ int, a *call, e error) { answer, err = a, e })
	return answer, err
}

// sendAll is like send for several requests, which are written to the socket together. It calls the
// function done with the reply or the error of each request, in order.
func (c *conn) sendAll(ctx context.Context, requests []outgoing, timeout time.Duration, done func(i int, answer *call, err error)) {
	failed := func(err error) {
		for i := range requests {
			done(i, nil, err)
		}
	}
	if ctx.Err() != nil {
		failed(context.Cause(ctx))
		return
	}
	limit, total := c.remote.client.cfg.MaxQueued, int64(0)
	for _, r := range requests {
		total += r.cost()
	}
	total = min(total, limit)
	if err := c.reserve(ctx, total, timeout); err != nil {
		failed(err)
		return
	}
	defer c.budget.Release(total)
	now := time.Now()
	c.mu.Lock()
	isClosed := c.err != nil || c.pending == nil
	if isClosed {
		err := c.err
		c.mu.Unlock()
		failed(lostError(err))
		return
	}
	var one [1]*call
	calls := one[:0]
	for _, r := range requests {
		// Progress is credited by these numbers, so they must have the order of the queue.
		r.header.Trans = c.remote.client.trans.Add(1)
		r.header.Size = dataSize(r.data)
		if r.attr != nil {
			r.header.Size += wire.IOAttrSize
		}
		p := c.remote.client.newCall(&r.header, r.attr, r.data, min(r.cost(), limit), timeout)
		p.burst = c.joinBurst(p.trans, now)
		p.progressed = now
		c.pending[p.trans] = p
		calls = append(calls, p)
	}
	c.queue = append(c.queue, calls...)
	c.waiting += total
	own := c.fits() && c.take()
	c.mu.Unlock()
	if own {
		c.writeTaken()
	} else {
		c.wakeWriter()
	}
	for i, p := range calls {
		answer, err := c.await(ctx, p, timeout)
		done(i, answer, err)
	}
	c.mu.Lock()
	c.waiting -= total
	c.mu.Unlock()
}

// requestOverhead is the number of bytes that are added to the size of each request's data when the
// request is counted against Config.MaxQueued.
const requestOverhead = 1024

func (r *outgoing) cost() int64 { return requestOverhead + int64(dataSize(r.data)) }

// await returns the complete reply to a call.
func (c *conn) await(ctx context.Context, p *call, timeout time.Duration) (*call, error) {
	defer p.timer.Stop()
	for {
		select {
		case <-p.done:
			c.mu.Lock()
			c.awaitWriter(p, timeout) // a server may answer before it has read the entire request
			c.mu.Unlock()
			return p.result()
		case <-ctx.Done():
			return c.abandon(p, context.Cause(ctx))
		case <-p.timer.C:
			if left := c.timeLeft(p, timeout); left > 0 {
				p.timer.Reset(left)
				continue
			}
			c.ping()
			return c.abandon(p, fmt.Errorf("%w: waited %v", wire.ErrTimeout, timeout))
		}
	}
}

// abandonPatience is how long a caller that gives up waits for a socket that accepts nothing.
const abandonPatience = time.Second

// abandon stops waiting for a call, so that a late reply is discarded. It returns only when the
// request's payload is no longer being written to the socket.
func (c *conn) abandon(p *call, err error) (*call, error) {
	abandoned := p.finished.CompareAndSwap(false, true)
	if !abandoned {
		<-p.done // the call finished concurrently, so wait for its result
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !abandoned {
		c.awaitWriter(p, abandonPatience)
		return p.result()
	}
	delete(c.pending, p.trans)
	c.silent = true
	if i := slices.Index(c.queue, p); i >= 0 {
		c.queue = slices.Delete(c.queue, i, i+1)
		return nil, err
	}
	c.awaitWriter(p, abandonPatience)
	return nil, err
}

// awaitWriter returns when the payload of p is no longer being written to the socket, so that the
// caller may reuse it. It closes the connection if the socket accepts nothing for the duration of
// patience. Called with c.mu held.
func (c *conn) awaitWriter(p *call, patience time.Duration) {
	if !slices.Contains(c.lenders, p) {
		return
	}
	stuck := time.AfterFunc(patience, func() { c.close(errors.New("the node does not read its requests")) })
	defer stuck.Stop()
	for slices.Contains(c.lenders, p) {
		c.wrote.Wait()
		stuck.Reset(patience)
	}
}

// read receives packets until the connection ends.
func (c *conn) read() error {
	var head [wire.HeaderSize]byte
	var attr [wire.IOAttrSize]byte
	payload := &replyReader{conn: c}
	for {
		if _, err := io.ReadFull(c.br, head[:]); err != nil {
			return err
		}
		now := time.Now()
		c.lastHeard.Store(now.UnixNano())
		var h wire.Header
		if err := h.Decode(head[:]); err != nil {
			return err
		}
		limit := c.remote.client.cfg.MaxReply
		if h.Size/maxSkipFactor > uint64(limit) {
			return fmt.Errorf("%w: the node announces a packet of %d bytes, which exceeds the limit", wire.ErrProtocol, h.Size)
		}
		if h.Flags&wire.FlagReply == 0 {
			if err := c.push(&h); err != nil {
				return err
			}
			continue
		}
		c.mu.Lock()
		c.silent = false
		p := c.pending[h.Trans]
		payload.begin(p, h.Trans, now)
		if p != nil && h.Flags&wire.FlagMore == 0 {
			delete(c.pending, h.Trans)
		}
		c.mu.Unlock()
		if p != nil && h.Size > uint64(limit) {
			p.finish(fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, h.Size, limit))
		}
		if p == nil || p.finished.Load() {
			if _, err := io.CopyN(io.Discard, payload, int64(h.Size)); err != nil {
				return err
			}
			continue
		}
		pk := packet{header: h, remote: c.remote}
		size := int(h.Size)
		if h.Command == wire.CmdRead && size >= wire.IOAttrSize {
			if _, err := io.ReadFull(c.br, attr[:]); err != nil {
				p.finish(lostError(err))
				return err
			}
			if err := pk.attr.Decode(attr[:]); err != nil {
				return err
			}
			size -= wire.IOAttrSize
		}
		if size > 0 {
			var err error
			if size > 1<<maxPooled {
				pk.body, err = readBody(payload, size)
			} else {
				pk.body, pk.pooled = getBuffer(size)
				_, err = io.ReadFull(payload, pk.body)
			}
			if err != nil {
				p.finish(lostError(err))
				return err
			}
		}
		p.bytes += int64(h.Size) + packetOverhead
		if len(p.packets) > 0 && p.bytes > limit {
			putBuffer(pk.pooled)
			p.finish(fmt.Errorf("%w: the packets of the reply together exceed the limit of %d bytes", ErrTooLarge, limit))
			continue
		}
		// Appending needs no lock, because no other goroutine uses p.packets until p.finish has
		// signaled the channel p.done.
		p.packets = append(p.packets, pk)
		if h.Flags&wire.FlagMore == 0 {
			p.finish(nil)
		}
	}
}

// push handles a packet that the server sent on its own initiative, not as a reply. It processes
// UPDATE_IDS and skips all other commands.
func (c *conn) push(h *wire.Header) error {
	if h.Command != wire.CmdUpdateIDs || h.Size > 16<<20 {
		_, err := io.CopyN(io.Discard, c.br, int64(h.Size))
		return err
	}
	body, err := readBody(c.br, int(h.Size))
	if err != nil {
		return err
	}
	var u wire.UpdateIDs
	if err := u.Decode(body); err != nil {
		return err
	}
	c.remote.updateIDs(u)
	return nil
}

// roundTrip sends a request that belongs to no session and returns the first payload of the reply.
func (c *conn) roundTrip(ctx context.Context, h wire.Header, payload []byte) ([]byte, error) {
	var data [][]byte
	if len(payload) > 0 {
		data = [][]byte{payload}
	}
	answer, err := c.send(ctx, h, nil, data, c.remote.client.cfg.WaitTimeout)
	if err != nil {
		return nil, err
	}
	var body []byte
	for _, p := range answer.packets {
		if p.header.Status != 0 {
			return nil, p.header.Status
		}
		if body == nil {
			body = p.body
		}
	}
	return body, nil
}

// check pings the connection if it has received nothing for CheckTimeout.
func (c *conn) check() {
	if time.Since(time.Unix(0, c.lastHeard.Load())) >= c.remote.client.cfg.CheckTimeout {
		c.ping()
	}
}

// ping sends a status query in the background. It closes the connection if the query times out, and
// nothing at all has arrived meanwhile.
func (c *conn) ping() {
	if !c.pinging.CompareAndSwap(false, true) {
		return
	}
	n := c.remote.client
	n.spawn(func() {
		defer c.pinging.Store(false)
		asked := time.Now()
		h := wire.Header{Command: wire.CmdBackendStatus, Flags: wire.FlagNeedAck | wire.FlagDirect}
		_, err := c.send(n.ctx, h, nil, [][]byte{wire.QueryNodeStatus.Append(nil)}, n.cfg.WaitTimeout)
		if err != nil && n.ctx.Err() == nil && c.lastHeard.Load() < asked.UnixNano() {
			c.close(fmt.Errorf("no response for %v", n.cfg.WaitTimeout))
		}
	})
}

// jitter returns d, randomly changed by up to 20%.
func jitter(d time.Duration) time.Duration {
	return d*4/5 + rand.N(d*2/5+1)
}
