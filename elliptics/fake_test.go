package elliptics_test

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// The tests create much garbage and keep little, so the garbage collector can run less often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	goleak.VerifyTestMain(m)
}

const (
	waitTimeout = 20 * time.Second // the timeout for every wait in a test
	instant     = 5 * time.Millisecond
)

// connect opens a client that reconnects quickly, applies edit to its configuration, and waits
// until it is connected.
func connect(t testing.TB, remotes []string, edit ...func(*elliptics.Config)) *elliptics.Client {
	t.Helper()
	n := open(t, remotes, edit...)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	require.NoError(t, n.Wait(ctx))
	return n
}

// open is like connect, but does not wait until the client is connected.
func open(t testing.TB, remotes []string, edit ...func(*elliptics.Config)) *elliptics.Client {
	t.Helper()
	cfg := elliptics.Config{
		Remotes: remotes, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		WaitTimeout: waitTimeout, CheckTimeout: 100 * time.Millisecond,
	}
	for _, e := range edit {
		e(&cfg)
	}
	n, err := elliptics.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return n
}

// cluster starts a node for each group, and opens a client that is configured with all of these
// nodes.
func cluster(t testing.TB, groups ...uint32) (*ellipticstest.Cluster, *elliptics.Client) {
	t.Helper()
	c := ellipticstest.Start(t, groups...)
	n := connect(t, c.Remotes())
	require.Eventually(t, func() bool { return connected(n) == c.Len() }, waitTimeout, instant)
	return c, n
}

// connected returns the number of nodes that the client is connected to.
func connected(n *elliptics.Client) (up int) {
	for _, r := range n.Remotes() {
		if r.Connections > 0 {
			up++
		}
	}
	return up
}

// fake is a scripted server on loopback.
type fake struct {
	t       testing.TB
	ln      net.Listener
	version wire.Version // the only accepted version
	shards  int32
	dials   atomic.Int32 // connections accepted so far
	frozen  atomic.Bool  // if set, the server never replies
	wg      sync.WaitGroup

	// handle is called by the reader of each connection for every request after the handshake.
	handle func(c *fakeConn, h wire.Header, payload []byte)
	// shake, if set, is called instead of the default handshake.
	shake func(c *fakeConn, h wire.Header)

	mu       sync.Mutex
	stopped  bool
	conns    map[*fakeConn]bool
	asked    []wire.Version // versions requested in handshakes
	backends []wire.BackendIDs
	nodes    []wire.Addr // the nodes returned by ROUTE_LIST
}

type fakeConn struct {
	net.Conn
	f *fake
}

// startFake runs a server with backend 1 in group 1. The function edit may change the server before
// a client connects.
func startFake(t testing.TB, edit func(*fake)) *fake {
	t.Helper()
	ln, err := net.Listen("tcp", porttest.Address(t)) // clients keep dialing the port after stop
	require.NoError(t, err)
	f := newFake(t, ln, edit)
	f.wg.Go(f.accept)
	return f
}

// pipeFake returns a fake server that clients reach through in-memory pipes (see the method
// dialed). It is for tests that use the fake clock of testing/synctest.
func pipeFake(t testing.TB, edit func(*fake)) *fake { return newFake(t, nil, edit) }

func newFake(t testing.TB, ln net.Listener, edit func(*fake)) *fake {
	f := &fake{t: t, ln: ln, version: wire.Version226, conns: make(map[*fakeConn]bool)}
	f.backends = []wire.BackendIDs{{Backend: 1, Group: 1, IDs: []wire.ID{{}}}}
	f.nodes = []wire.Addr{f.addr()}
	if edit != nil {
		edit(f)
	}
	t.Cleanup(f.stop)
	return f
}

// dialed configures a client to connect to a pipeFake. It restores the default WaitTimeout, which
// is safe with the fake clock.
func (f *fake) dialed(c *elliptics.Config) {
	c.WaitTimeout = 0
	c.Dial = func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		f.take(theirs)
		return ours, nil
	}
}

func (f *fake) stop() {
	if f.ln != nil {
		f.ln.Close()
	}
	f.mu.Lock()
	f.stopped = true
	f.mu.Unlock()
	f.hangUp()
	f.wg.Wait()
}

// hangUp closes all connections.
func (f *fake) hangUp() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c := range f.conns {
		c.Close()
	}
}

func (f *fake) addr() wire.Addr {
	if f.ln == nil {
		return wire.AddrFrom(netip.MustParseAddrPort("127.0.0.1:1025"))
	}
	return wire.AddrFrom(netip.MustParseAddrPort(f.ln.Addr().String()))
}

func (f *fake) remote() string { return f.addr().String() }

func (f *fake) accept() {
	for {
		nc, err := f.ln.Accept()
		if err != nil {
			return
		}
		f.take(nc)
	}
}

func (f *fake) take(nc net.Conn) {
	f.dials.Add(1)
	c := &fakeConn{nc, f}
	f.mu.Lock()
	f.conns[c] = true
	if f.stopped { // the connection was accepted just before the listener closed
		nc.Close()
	}
	f.mu.Unlock()
	f.wg.Go(func() {
		c.serve()
		f.mu.Lock()
		delete(f.conns, c)
		f.mu.Unlock()
		nc.Close()
	})
}

// versions returns the versions that clients have requested so far.
func (f *fake) versions() []wire.Version {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]wire.Version(nil), f.asked...)
}

func (c *fakeConn) serve() {
	for {
		var head [wire.HeaderSize]byte
		if _, err := io.ReadFull(c, head[:]); err != nil {
			return
		}
		var h wire.Header
		if err := h.Decode(head[:]); err != nil {
			c.f.t.Error(err)
			return
		}
		payload := make([]byte, h.Size)
		if _, err := io.ReadFull(c, payload); err != nil {
			return
		}
		switch {
		case c.f.frozen.Load():
		case h.Command == wire.CmdReverseLookup:
			hello := wire.HandshakeOf(h.ID)
			c.f.mu.Lock()
			c.f.asked = append(c.f.asked, hello.Version)
			routes := wire.Routes{Addrs: []wire.Addr{c.f.addr()}, Backends: c.f.backends}
			version := c.f.version
			c.f.mu.Unlock()
			if c.f.shake != nil {
				c.f.shake(c, h)
				continue
			}
			if !hello.Version.Same(version) {
				return
			}
			h.ID = wire.Handshake{Version: version, IndexShards: c.f.shards}.ID()
			c.reply(h, 0, 0, routes.Append(nil))
		case h.Command == wire.CmdRouteList:
			c.f.mu.Lock()
			list := wire.RouteList{PerNode: 1, Addrs: c.f.nodes}
			c.f.mu.Unlock()
			c.reply(h, 0, 0, list.Append(nil))
		case c.f.handle != nil:
			c.f.handle(c, h, payload)
		}
	}
}

// reply answers a request with one packet.
func (c *fakeConn) reply(h wire.Header, flags wire.Flags, status wire.Status, payload ...[]byte) {
	_, _ = c.Write(answer(h, flags, status, payload...))
}

// answer returns a reply packet to h.
func answer(h wire.Header, flags wire.Flags, status wire.Status, payload ...[]byte) []byte {
	h.Flags = h.Flags&^wire.FlagNeedAck | wire.FlagReply | flags
	h.Status, h.Size = status, 0
	for _, p := range payload {
		h.Size += uint64(len(p))
	}
	b := h.Append(nil)
	for _, p := range payload {
		b = append(b, p...)
	}
	return b
}

// readAnswer returns a READ reply with data.
func readAnswer(h wire.Header, flags wire.Flags, data string) []byte {
	attr := wire.IOAttr{ID: h.ID, Size: uint64(len(data)), TotalSize: uint64(len(data))}
	return answer(h, flags, 0, attr.Append(nil), []byte(data))
}

// push changes the IDs of a backend, and sends an UPDATE_IDS notification on every connection.
func (f *fake) push(b wire.BackendIDs) {
	u := wire.UpdateIDs{Backends: []wire.BackendIDs{b}}
	body := u.Append(nil)
	h := wire.Header{Command: wire.CmdUpdateIDs, Flags: wire.FlagDirect | wire.FlagNoLock, Size: uint64(len(body))}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.backends = slices.DeleteFunc(slices.Clone(f.backends), func(o wire.BackendIDs) bool { return o.Backend == b.Backend })
	if !b.Disabled {
		f.backends = append(f.backends, b)
	}
	for c := range f.conns {
		_, _ = c.Write(append(h.Append(nil), body...))
	}
}

func id(first byte) (k wire.ID) {
	k[0] = first
	return k
}
