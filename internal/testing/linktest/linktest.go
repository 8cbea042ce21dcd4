// Package linktest imitates a network link that is slow, shared, or unreliable. With Serve, the
// link is in memory, so a test under package synctest costs no real time.
//
// The rates and the byte count apply to the direction from the server to the client. The link has
// no buffers, packet loss, or slow start.
package linktest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/pipetest"
)

// URL is an address for clients of a link that Serve returns, which ignores addresses.
const URL = "http://127.0.0.1:1"

// Options describe a link. The zero value is a link without limits.
type Options struct {
	Rate           int64         // bytes per second, which all connections share
	ConnectionRate int64         // bytes per second for each connection
	RoundTrip      time.Duration // delays each new connection, and each response
	BreakEvery     int64         // the link breaks whenever it has carried this many more bytes
	Downtime       time.Duration // how long the link refuses connections after a break
}

// DialFunc has the signature of net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Link carries the connections of its Dial method. It is safe for concurrent use.
type Link struct {
	opt  Options
	dial DialFunc

	mu        sync.Mutex
	conns     map[*conn]struct{}
	busyUntil time.Time
	downUntil time.Time
	bytes     int64
	breaks    int64
}

// New returns a link to the servers that dial reaches.
func New(opt Options, dial DialFunc) *Link {
	return &Link{opt: opt, dial: dial, conns: make(map[*conn]struct{})}
}

// Serve returns a link to an HTTP server in memory, which stops at the end of the test. Call it
// inside the synctest bubble.
func Serve(t testing.TB, opt Options, h http.Handler) *Link {
	listener := pipetest.Listen()
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(listener) }()
	l := New(opt, listener.Dial)
	t.Cleanup(func() {
		_ = server.Close()
		l.Break()
	})
	return l
}

var errDown = errors.New("the link is down")

// Dial opens a connection across the link.
func (l *Link) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := sleep.For(ctx, l.opt.RoundTrip); err != nil {
		return nil, err
	}
	inner, err := l.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Now().Before(l.downUntil) {
		inner.Close()
		return nil, &net.OpError{Op: "dial", Net: network, Err: errDown}
	}
	c := &conn{Conn: inner, link: l, closed: make(chan struct{})}
	l.conns[c] = struct{}{}
	return c, nil
}

// Client returns an HTTP client that sends all requests across the link.
func (l *Link) Client() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: l.Dial, DisableCompression: true}}
}

// Bytes returns the number of bytes that clients have received, including HTTP headers.
func (l *Link) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// Breaks returns how often the link has broken.
func (l *Link) Breaks() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.breaks
}

// Break closes all connections, and refuses new ones for Options.Downtime.
func (l *Link) Break() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.breaks++
	l.downUntil = time.Now().Add(l.opt.Downtime)
	for c := range l.conns {
		c.closeLocked()
	}
}

// packetSize returns how many bytes a connection sends in one turn.
func (l *Link) packetSize() int {
	const packetsPerSecond = 64
	size := int64(64 << 10)
	for _, rate := range []int64{l.opt.Rate, l.opt.ConnectionRate} {
		if rate > 0 {
			size = min(size, rate/packetsPerSecond+1)
		}
	}
	return int(size)
}

// schedule queues a packet of n bytes, and returns the time of its arrival.
func (l *Link) schedule(c *conn, n int) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busyUntil = sentAt(l.busyUntil, n, l.opt.Rate)
	c.busyUntil = sentAt(c.busyUntil, n, l.opt.ConnectionRate)
	return later(l.busyUntil, c.busyUntil)
}

// sentAt returns when a sender that is busy until the given time will have sent n more bytes.
func sentAt(busyUntil time.Time, n int, rate int64) time.Time {
	if rate == 0 {
		return busyUntil
	}
	// In real time, timers fire late. The sender may catch up by this much, to keep its rate.
	const slack = 10 * time.Millisecond
	start := later(busyUntil, time.Now().Add(-slack))
	return start.Add(time.Duration(n) * time.Second / time.Duration(rate))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// count records the arrival of n bytes, and reports whether a break is due.
func (l *Link) count(n int) (mustBreak bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.bytes
	l.bytes += int64(n)
	return l.opt.BreakEvery > 0 && l.bytes/l.opt.BreakEvery > before/l.opt.BreakEvery
}

// conn is the client's end of a connection. Its fields are guarded by link.mu.
type conn struct {
	net.Conn
	link      *Link
	closed    chan struct{}
	busyUntil time.Time
}

func (c *conn) Write(p []byte) (int, error) {
	c.link.mu.Lock()
	c.busyUntil = later(c.busyUntil, time.Now().Add(c.link.opt.RoundTrip))
	c.link.mu.Unlock()
	return c.Conn.Write(p)
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), c.link.packetSize())])
	if n == 0 {
		return 0, err
	}
	// Like sleep.For, this starts no timer that is already due.
	if delay := time.Until(c.link.schedule(c, n)); delay > 0 {
		select {
		case <-time.After(delay):
		case <-c.closed:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed}
		}
	}
	if c.link.count(n) {
		c.link.Break()
	}
	return n, err
}

func (c *conn) Close() error {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	c.closeLocked()
	return nil
}

func (c *conn) closeLocked() {
	if _, isOpen := c.link.conns[c]; isOpen {
		delete(c.link.conns, c)
		close(c.closed)
		c.Conn.Close()
	}
}
