package peers

import (
	"net"
	"time"
)

// conn is a connection that breaks when the peer takes nothing for a while, and with reads, also when it
// sends nothing.
type conn struct {
	net.Conn
	reads bool
}

func (c conn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(silence)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c conn) Read(b []byte) (int, error) {
	if c.reads {
		if err := c.SetReadDeadline(time.Now().Add(silence)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Read(b)
}

// listener accepts such connections. Their server knows for how long to read.
type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return conn{Conn: c}, err
}
