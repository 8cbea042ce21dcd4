package peers

import (
	"net"
	"time"
)

// conn is a connection whose writes fail after stallTimeout. If conn.reads is true, Read has the
// same timeout.
type conn struct {
	net.Conn
	reads bool
}

func (c conn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c conn) Read(b []byte) (int, error) {
	if c.reads {
		if err := c.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Read(b)
}

// listener gives each accepted connection a write timeout of stallTimeout. It sets no read timeout,
// because the HTTP server does that.
type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return conn{Conn: c}, err
}
