package h2flow

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"
)

// clientPreface begins every HTTP/2 connection (RFC 9113, section 3.4).
const clientPreface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// prefaceConn tracks the frames that follow the client preface. A connection without that preface
// passes through unchanged.
type prefaceConn struct {
	net.Conn
	frames   *conn
	expected string // the rest of the preface, or "" once the protocol is known; used only by Read
	isHTTP2  atomic.Bool
}

func newPrefaceConn(c net.Conn, b *budget) *prefaceConn {
	return &prefaceConn{Conn: c, frames: newConn(c, b), expected: clientPreface}
}

func (c *prefaceConn) current() net.Conn {
	if c.isHTTP2.Load() {
		return c.frames
	}
	return c.Conn
}

func (c *prefaceConn) Read(p []byte) (int, error) {
	if c.expected == "" {
		return c.current().Read(p)
	}
	n, err := c.Conn.Read(p[:min(len(p), len(c.expected))])
	rest, matches := strings.CutPrefix(c.expected, string(p[:n]))
	if !matches {
		c.expected = ""
		return n, err
	}
	c.expected = rest
	if rest == "" {
		c.isHTTP2.Store(true)
		// Some releases of Go 1.26 keep the deadline of the preface (go.dev/issue/80876).
		_ = c.SetReadDeadline(time.Time{})
	}
	return n, err
}

func (c *prefaceConn) Write(p []byte) (int, error) { return c.current().Write(p) }

func (c *prefaceConn) Close() error { return c.frames.Close() }

// CloseWrite lets net/http deliver an HTTP/1.1 response to a client that is still sending.
func (c *prefaceConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// plainListener wraps unencrypted connections, whose protocol is not negotiated.
type plainListener struct {
	net.Listener
	buffers *budget
}

func (l plainListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newPrefaceConn(c, l.buffers), nil
}
