package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// listen opens the configured listeners, and determines the address that the node advertises to
// clients. If it fails, the caller must call closeListeners.
func (n *Node) listen() error {
	n.addr = wire.AddrFrom(netip.AddrPortFrom(loopback, defaultPort))
	if n.cfg.Socket != "" {
		l, err := unixsock.Listen(n.cfg.Socket)
		if err != nil {
			return fmt.Errorf("node: cannot listen at unix socket %s: %w", n.cfg.Socket, err)
		}
		n.socket = l
		// The protocol cannot advertise the address of a Unix socket. Advertise a placeholder with
		// port 0 instead, which clients do not try to connect to.
		n.addr = wire.AddrFrom(netip.AddrPortFrom(loopback, 0))
	}
	if n.cfg.Listen == "" {
		return nil
	}
	l := n.cfg.tcp
	if l == nil {
		var err error
		if l, err = n.cfg.listenTCP(); err != nil {
			return err
		}
	}
	n.listener = l
	n.addr = wire.Addr{}
	if bound := n.Addr(); !bound.Addr().IsUnspecified() {
		n.addr = wire.AddrFrom(bound)
	}
	return nil
}

// listenTCP opens the address of Listen.
func (c *Config) listenTCP() (net.Listener, error) {
	ap, err := c.resolve()
	if err != nil {
		return nil, err
	}
	// TCP keep-alive detects dead clients, with the same settings as dnet_ioserv.
	lc := net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: 10 * time.Second, Interval: 10 * time.Second, Count: 3,
	}}
	l, err := lc.Listen(context.Background(), "tcp", ap.String())
	if err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	return l, nil
}

func (n *Node) closeListeners() error {
	var errs []error
	if n.listener != nil {
		errs = append(errs, n.listener.Close())
	}
	switch {
	case n.socket == nil:
	case n.cfg.checkClaim() != nil: // The socket's file belongs to the new owner.
		errs = append(errs, n.socket.UnixListener.Close())
	default:
		errs = append(errs, n.socket.Close())
	}
	return errors.Join(errs...)
}

// serve starts the accept loops and the resolution of Config.Peers.
func (n *Node) serve() {
	if peers, _ := parsePeers(n.cfg.Peers); len(peers) > 0 {
		n.running.Go(func() { n.resolvePeers(peers) })
	}
	if n.listener != nil {
		n.running.Go(func() { n.accept(n.listener) })
	}
	if n.socket != nil {
		n.running.Go(func() { n.accept(n.socket) })
	}
}

func (n *Node) accept(l net.Listener) {
	for {
		nc, err := l.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			// The error may be temporary, for example too many open files.
			n.log.Warn("cannot accept a connection", "listen", l.Addr(), "error", err)
			n.pause(100 * time.Millisecond)
			continue
		}
		addr := n.addr
		if addr.IsZero() {
			// The node listens on all addresses, so it advertises the address that this client has
			// dialed.
			ap := netip.AddrPortFrom(loopback, n.Addr().Port())
			if local, ok := nc.LocalAddr().(*net.TCPAddr); ok {
				ap = local.AddrPort()
			}
			addr = wire.AddrFrom(ap)
		}
		n.addConn(nc, addr)
	}
}

// addConn starts serving a connection. If the node is closing, addConn closes nc and returns false.
//
// At the limit of external connections, nc replaces the oldest connection that has never sent a
// packet. If there is no such connection, addConn also closes nc and returns false.
func (n *Node) addConn(nc net.Conn, addr wire.Addr) bool {
	c := newConn(n, nc, addr)
	n.mu.Lock()
	full := c.external && n.externalConns >= n.cfg.maxConnections
	var silent *conn
	if full {
		silent = n.oldestSilent()
		if silent != nil {
			full = false
		}
	}
	if n.closing || full {
		n.mu.Unlock()
		if full {
			n.log.Warn("too many connections, closing a new one", "client", c.name, "limit", n.cfg.maxConnections)
		}
		c.cancel()
		nc.Close()
		return false
	}
	n.conns[c] = struct{}{}
	if c.external {
		n.externalConns++
	}
	n.running.Add(1)
	n.mu.Unlock()
	if silent != nil {
		silent.out.abort(net.ErrClosed)
	}
	go func() {
		defer n.running.Done()
		c.serve()
		n.mu.Lock()
		delete(n.conns, c)
		if c.external {
			n.externalConns--
		}
		n.mu.Unlock()
	}()
	return true
}

// oldestSilent returns the oldest external connection that has never sent a packet, or nil. n.mu
// must be held.
func (n *Node) oldestSilent() *conn {
	var oldest *conn
	for c := range n.conns {
		if c.external && !c.receivedPacket.Load() && c.ctx.Err() == nil && (oldest == nil || c.since < oldest.since) {
			oldest = c
		}
	}
	return oldest
}
