package node

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

const (
	// readBuffer is the size of the read buffer of a connection.
	readBuffer = 32 << 10
	// receiveTimeout is how long a client may take to send each receiveStep bytes of a payload.
	receiveTimeout = 60 * time.Second
	receiveStep    = 64 << 10
	// drainTimeout and maxDrain limit how long and how many bytes conn.drain reads. The node drains
	// a connection after it has rejected an oversized request, because closing a socket with unread
	// input could discard the error reply.
	drainTimeout = time.Second
	maxDrain     = 1 << 20
)

// conn is one connection to a client.
type conn struct {
	node *Node
	nc   net.Conn
	out  *outbox
	addr wire.Addr // the node's address as this client sees it
	name string    // identifies the client in logs

	// budgets provides the memory for this connection's payloads. The field external is true if the
	// connection comes from outside the process, and is therefore not trusted.
	budgets  *budgets
	external bool

	v3             atomic.Bool // the client uses protocol 3.0
	receivedPacket atomic.Bool // at least one complete packet has arrived
	since          int64       // when the connection was accepted, as returned by the function clock

	// keepsUp is set once the client has sent a payload of more than firstStep bytes, which makes
	// it count as fast (see isFast). It is cleared if the client loses a buffer for being too slow.
	keepsUp  atomic.Bool
	incoming pace
	// longRead is a lock that is held while a long record is read for this connection. It keeps one
	// client from occupying all the shared read buffers (see type lane).
	longRead chan struct{}

	// notify is set once the node has sent its ring IDs to the client. From then on, the client
	// must be notified of every change of those IDs. The mutex named notifying keeps the
	// notifications in order: it is held from the moment the IDs are read until their packet is
	// queued.
	notify    atomic.Bool
	notifying sync.Mutex

	// reading is canceled when the connection closes or the node stops reading from it.
	reading context.Context
	stop    context.CancelFunc
	// ctx is canceled when replies can no longer be sent, because the connection or the node has
	// closed.
	ctx    context.Context
	cancel context.CancelFunc

	mu       sync.Mutex
	stopping bool
	yielding bool // set by reclaimMemory to make the reader give up a partly received request

	// Only the reader uses the fields below.
	br       *bufio.Reader // buffers nc; created after the first header, so that a silent client needs little memory
	head     [wire.HeaderSize]byte
	gathered gathered
}

func newConn(n *Node, nc net.Conn, addr wire.Addr) *conn {
	c := &conn{node: n, nc: nc, addr: addr, name: nameOf(nc), since: clock(), budgets: n.internal, longRead: make(chan struct{}, 1)}
	c.reading, c.stop = context.WithCancel(context.Background())
	c.ctx, c.cancel = context.WithCancel(n.ctx)
	if nc.RemoteAddr().Network() != "pipe" {
		c.external, c.budgets = true, n.external
	}
	c.out = newOutbox(nc, c.external, c.cancel)
	return c
}

func nameOf(nc net.Conn) string {
	if u, ok := nc.(*net.UnixConn); ok {
		return unixsock.Peer(u)
	}
	return nc.RemoteAddr().String()
}

// serve reads requests until the client disconnects, the client sends invalid data, or stopReading
// is called. It returns after all requests have finished.
func (c *conn) serve() {
	err := c.read()
	c.stop()
	if errors.Is(err, errTooLarge) {
		c.drain()
	}
	if c.isStopping() {
		// The node is shutting down, so wait until the requests in progress have sent their
		// replies.
		c.out.idle()
	}
	c.out.abort(net.ErrClosed)
	c.out.idle()
}

var (
	errTooLarge        = errors.New("request is too large")
	errUnsupportedPeer = errors.New("unsupported client or server")
	errYielded         = errors.New("the payload was skipped to free its buffer")
)

func (c *conn) read() error {
	defer c.sendGathered()
	for {
		if !c.mayGather() {
			c.sendGathered()
		}
		from := io.Reader(c.nc)
		if c.br != nil {
			from = c.br
		}
		if _, err := io.ReadFull(from, c.head[:]); err != nil {
			return err
		}
		if c.br == nil {
			c.br = bufio.NewReaderSize(c.nc, readBuffer)
		}
		r := newRequest(c)
		if err := r.hdr.Decode(c.head[:]); err != nil {
			return err
		}
		if r.hdr.Flags&wire.FlagReply != 0 {
			// This node sends no requests, so it expects no replies.
			if err := c.discard(r.hdr.Size); err != nil {
				return err
			}
			r.recycle()
			continue
		}
		if !c.out.admit() {
			return net.ErrClosed
		}
		err := c.receive(r)
		switch {
		case errors.Is(err, errYielded):
			r.ack(wire.ErrAgain)
			r.recycle()
			continue
		case err != nil:
			if errors.Is(err, errTooLarge) {
				c.node.log.Warn("closing a connection after an oversized request",
					"client", c.name, "command", r.hdr.Command, "bytes", r.hdr.Size, "limit", c.node.cfg.MaxRequest)
				r.ack(wire.ErrInvalid)
			} else {
				r.end()
			}
			r.recycle()
			return err
		}
		c.receivedPacket.Store(true)
		if r.hdr.Command == wire.CmdReverseLookup && !c.checkVersion(r) {
			r.end()
			r.recycle()
			return errUnsupportedPeer
		}
		if r.hdr.Command == wire.CmdJoin {
			// An embedded node cannot join a cluster of dnet_ioserv servers.
			c.node.log.Warn("closing the connection of a server that wants to join: an embedded node is not part of a cluster", "server", c.name)
			r.end()
			r.recycle()
			return errUnsupportedPeer
		}
		c.node.dispatch(r)
	}
}

// drain reads and discards input for a limited time, so that a client that is still sending
// receives the final response before the connection closes.
func (c *conn) drain() {
	c.out.idle()
	if c.setReadDeadline(time.Now().Add(drainTimeout)) != nil {
		return
	}
	if half, ok := c.nc.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	_, _ = io.CopyN(io.Discard, c.br, maxDrain)
}

// stopReading stops the reader before the next packet; earlier requests are still executed and
// answered.
func (c *conn) stopReading() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopping = true
	_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	c.stop()
}

func (c *conn) isStopping() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopping
}

// setReadDeadline sets the read deadline of the connection. stopReading and reclaimMemory interrupt
// the reader by setting a deadline in the past. After such an interruption, setReadDeadline fails,
// because a new deadline would undo the interruption.
func (c *conn) setReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.stopping:
		return net.ErrClosed
	case c.yielding:
		return errYielded
	}
	return c.nc.SetReadDeadline(t)
}
