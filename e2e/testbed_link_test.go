//go:build e2e

package e2e

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// link simulates the network between a registry and a node. It can be made slow, disconnected, or
// unresponsive, and then restored.
type link struct {
	addr   string
	target string
	// tap is called with the data that the registry sends, before the node receives that data.
	tap atomic.Pointer[func(data []byte)]

	mu      sync.Mutex
	state   linkState
	changed chan struct{} // closed when the state changes
	conns   map[net.Conn]bool
}

type linkState struct {
	delay  time.Duration // in each direction
	cut    bool          // existing connections are closed, and new ones refused
	silent bool          // all data is held back until this field is cleared
}

func newLink(t *testing.T, target string) *link {
	t.Helper()
	l := &link{target: target, changed: make(chan struct{}), conns: make(map[net.Conn]bool)}
	t.Cleanup(func() { l.set(linkState{cut: true}) })
	return l
}

// listen gives the link an address. It uses a different loopback address than the node, so that the
// registry treats the node as remote and does not read its files directly.
func (l *link) listen(t *testing.T) *link {
	t.Helper()
	l.addr = accept(t, func(net.Conn) *link { return l })
	return l
}

// accept listens on a new address, and routes each connection to the link that the caller's
// function returns. If the function returns nil, the connection is refused.
func accept(t *testing.T, choose func(net.Conn) *link) (addr string) {
	t.Helper()
	ln := handleConnections(t, "127.0.0.2:0", func(client net.Conn) {
		if l := choose(client); l != nil {
			l.connect(client)
		}
	})
	return ln.Addr().String()
}

// handleConnections listens until the test ends, and handles each connection in its own goroutine.
func handleConnections(t *testing.T, address string, handle func(net.Conn)) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				handle(client)
			}()
		}
	}()
	return ln
}

func (l *link) set(s linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = s
	close(l.changed)
	l.changed = make(chan struct{})
	if s.cut {
		for c := range l.conns {
			c.Close()
		}
	}
}

func (l *link) now() (linkState, chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state, l.changed
}

func (l *link) connect(client net.Conn) {
	node, err := net.DialTimeout("tcp", l.target, 5*time.Second)
	if err != nil {
		return
	}
	defer node.Close()
	l.mu.Lock()
	if l.state.cut {
		l.mu.Unlock()
		return
	}
	l.conns[client], l.conns[node] = true, true
	l.mu.Unlock()

	var both sync.WaitGroup
	both.Go(func() { l.carry(node, client, &l.tap) })
	both.Go(func() { l.carry(client, node, new(atomic.Pointer[func([]byte)])) })
	both.Wait()
	l.mu.Lock()
	delete(l.conns, client)
	delete(l.conns, node)
	l.mu.Unlock()
}

// packet is the data from one read of a connection.
type packet struct {
	data []byte
	due  time.Time
}

// carry forwards data from one connection to the other, until either connection is closed.
func (l *link) carry(to, from net.Conn, tap *atomic.Pointer[func([]byte)]) {
	packets := make(chan packet, 256)
	go func() {
		defer close(packets)
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			s, _ := l.now()
			packets <- packet{bytes.Clone(buffer[:n]), time.Now().Add(s.delay)}
		}
	}()
	for p := range packets {
		time.Sleep(time.Until(p.due))
		for s, changed := l.now(); s.silent; s, changed = l.now() {
			<-changed
		}
		if see := tap.Load(); see != nil {
			(*see)(p.data)
		}
		if _, err := to.Write(p.data); err != nil {
			break
		}
	}
	to.Close()
	from.Close()
	for range packets { // drain, so that the reader can exit
	}
}
