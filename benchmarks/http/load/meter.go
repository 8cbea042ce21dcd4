package load

import (
	"context"
	"net"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// meter counts the bytes received by the sockets of a client, including those that the client did
// not read before it closed the connection.
type meter struct {
	mu     sync.Mutex
	open   map[*conn]struct{}
	closed uint64
}

type conn struct {
	*net.TCPConn
	m *meter
}

func (m *meter) dial(ctx context.Context, network, address string) (net.Conn, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c, nil
	}
	counted := &conn{tcp, m}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.open == nil {
		m.open = map[*conn]struct{}{}
	}
	m.open[counted] = struct{}{}
	return counted, nil
}

// Close adds the bytes that the connection has received to the meter's total, and closes the
// connection.
func (c *conn) Close() error {
	c.m.mu.Lock()
	if _, open := c.m.open[c]; open {
		c.m.closed += received(c.TCPConn)
		delete(c.m.open, c)
	}
	c.m.mu.Unlock()
	return c.TCPConn.Close()
}

// received returns the number of bytes that the kernel has received on a TCP connection, including
// bytes that the program has not read.
func received(c syscall.Conn) (n uint64) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = info.Bytes_received
		}
	})
	return n
}

// Received returns the number of bytes that this client has received so far.
func (c *Client) Received() uint64 {
	c.meter.mu.Lock()
	defer c.meter.mu.Unlock()
	n := c.meter.closed
	for open := range c.meter.open {
		n += received(open.TCPConn)
	}
	return n
}
