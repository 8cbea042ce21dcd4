package elliptics

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// remote holds the connections to one server, and the information that the server sent in its
// handshake.
type remote struct {
	client     *Client
	name       wire.Remote
	configured bool
	ctx        context.Context
	cancel     context.CancelFunc
	conns      []atomic.Pointer[conn]
	version    atomic.Int32 // the protocol version that the server last accepted, as an index into versions
	stats      requestStats
	// forgotten holds the addresses of the nodes that have vanished from this remote's route list.
	// Only the goroutine of watch uses it.
	forgotten []string

	// Client.mu guards the following fields.
	up         int    // number of open connections
	connects   uint64 // how often up has risen from 0
	lastErr    error
	handshake  wire.Handshake
	advertised []wire.Addr
	backends   map[uint32]wire.BackendIDs
	reported   bool // the current outage has been logged
}

// versions lists the protocol versions that the client tries in a handshake, in this order. Servers
// of 2.26 and 2.27 accept only the first, and servers of 3.0 accept only the second.
var versions = []wire.Version{wire.Version226, wire.Version300}

// conn returns the connection to use for a key. The same key uses the same connection until that
// connection closes.
func (r *remote) conn(id *wire.ID) *conn {
	first := int(id[0]) % len(r.conns)
	for i := range r.conns {
		if c := r.conns[(first+i)%len(r.conns)].Load(); c != nil {
			return c
		}
	}
	return nil
}

// stayConnected keeps the connection r.conns[slot] open. It reconnects after failures, until the
// remote is removed.
func (r *remote) stayConnected(slot int) {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = 50 * time.Millisecond
	pause.MaxInterval = min(r.client.cfg.CheckTimeout, redialInterval)
	pause.RandomizationFactor = 0.2
	for r.ctx.Err() == nil {
		c, hello, err := r.connect(r.ctx)
		if err != nil {
			r.connectFailed(err)
		} else {
			connected := time.Now()
			r.connected(slot, c, hello)
			stop := context.AfterFunc(r.ctx, func() { c.close(ErrClosed) })
			err = c.serve()
			stop()
			r.disconnected(slot, err)
			if time.Since(connected) >= shortLived {
				pause.Reset()
				continue
			}
		}
		_ = sleep.For(r.ctx, pause.NextBackOff())
	}
}

// shortLived is how long a connection must last to count as a success. If a connection is lost
// sooner, the client backs off before it reconnects, because some servers accept every connection
// and then drop it.
const shortLived = time.Second

func (r *remote) connectFailed(err error) {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	if r.ctx.Err() != nil || r.up > 0 { // another connection may have succeeded in the meantime
		return
	}
	first := r.lastErr == nil
	r.lastErr = err
	if first {
		r.client.update()
	}
	if !r.reported {
		r.reported = true
		r.client.cfg.Logger.Warn("cannot reach an elliptics node; trying again", "remote", r.name.String(), "error", err)
	}
}

func (r *remote) connected(slot int, c *conn, h hello) {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	r.handshake, r.advertised = h.handshake, h.routes.Addrs
	r.backends = make(map[uint32]wire.BackendIDs)
	for _, b := range h.routes.Backends {
		r.backends[b.Backend] = b
	}
	if r.up == 0 {
		r.connects++
	}
	r.up++
	if r.reported || r.up == 1 {
		r.client.cfg.Logger.Log(r.ctx, LevelConnections, "connected to an elliptics node", "remote", r.name.String(), "version", h.handshake.Version, "backends", len(r.backends))
	}
	r.reported, r.lastErr = false, nil
	r.client.update()
	// Publish the connection only after the routes are updated. The node may have come back with a
	// new disk and different ring IDs, so the old routes could misdirect requests.
	r.conns[slot].Store(c)
}

func (r *remote) disconnected(slot int, err error) {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	r.conns[slot].Store(nil)
	r.up--
	if r.up == 0 {
		r.lastErr = err
		if r.ctx.Err() == nil {
			r.reported = true
			r.client.cfg.Logger.Warn("lost an elliptics node; connecting again", "remote", r.name.String(), "error", err)
		}
	}
	r.client.update()
}

// updateIDs handles an UPDATE_IDS notification, with which a server announces that a backend was
// enabled, disabled, or moved on the ring.
func (r *remote) updateIDs(u wire.UpdateIDs) {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	for _, b := range u.Backends {
		if b.Disabled {
			delete(r.backends, b.Backend)
		} else if r.backends != nil {
			r.backends[b.Backend] = b
		}
	}
	r.client.update()
}

// hello is the reply to a handshake.
type hello struct {
	handshake wire.Handshake
	routes    wire.Routes
}

// errHungUp means that the server closed the connection instead of answering the handshake, which
// is how it refuses a version.
var errHungUp = errors.New("the server hung up during the handshake")

// connect dials the server and performs the handshake. It first offers the protocol version that
// the server last accepted. If the server refuses that version by closing the connection, connect
// tries the other versions.
func (r *remote) connect(ctx context.Context) (*conn, hello, error) {
	first := int(r.version.Load())
	for i := range versions {
		v := (first + i) % len(versions)
		c, h, err := r.tryVersion(ctx, versions[v])
		if err == nil {
			r.version.Store(int32(v))
			return c, h, nil
		}
		if !errors.Is(err, errHungUp) {
			return nil, hello{}, err
		}
	}
	return nil, hello{}, fmt.Errorf("%w: the server accepts neither protocol version 2.26 nor 3.0", wire.ErrProtocol)
}

func (r *remote) tryVersion(ctx context.Context, v wire.Version) (*conn, hello, error) {
	ctx, cancel := context.WithTimeout(ctx, max(2*time.Second, r.client.cfg.WaitTimeout))
	defer cancel()
	nc, err := r.dial(ctx)
	if err != nil {
		return nil, hello{}, err
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	c := newConn(r, nc)
	h, err := c.shakeHands(v)
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		nc.Close()
		if ctx.Err() != nil {
			err = fmt.Errorf("handshake: %w", wire.ErrTimeout)
		}
		return nil, hello{}, err
	}
	return c, h, nil
}

// shakeHands sends the handshake, which is the command REVERSE_LOOKUP, and reads the reply.
func (c *conn) shakeHands(v wire.Version) (h hello, err error) {
	req := wire.Header{
		ID: wire.Handshake{Version: v}.ID(), Command: wire.CmdReverseLookup,
		Flags: wire.FlagDirect | wire.FlagNoLock,
	}
	if _, err := c.nc.Write(req.Append(nil)); err != nil {
		return h, hungUp(err)
	}
	var head [wire.HeaderSize]byte
	if n, err := io.ReadFull(c.br, head[:]); err != nil {
		if n == 0 {
			return h, hungUp(err)
		}
		return h, err
	}
	var reply wire.Header
	if err := reply.Decode(head[:]); err != nil {
		return h, err
	}
	if reply.Command != wire.CmdReverseLookup || reply.Flags&wire.FlagReply == 0 {
		return h, fmt.Errorf("%w: the handshake was answered by the unexpected command %v", wire.ErrProtocol, reply.Command)
	}
	if err := reply.Status.Err(); err != nil {
		return h, fmt.Errorf("handshake: %w", err)
	}
	if reply.Size > uint64(c.remote.client.cfg.MaxReply) {
		return h, fmt.Errorf("%w: the handshake reply of %d bytes exceeds MaxReply", wire.ErrProtocol, reply.Size)
	}
	body, err := readBody(c.br, int(reply.Size))
	if err != nil {
		return h, err
	}
	h.handshake = wire.HandshakeOf(reply.ID)
	if !h.handshake.Version.Same(v) {
		return h, fmt.Errorf("%w: asked for version %v, got %v", wire.ErrProtocol, v, h.handshake.Version)
	}
	return h, h.routes.Decode(body)
}

func hungUp(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe) {
		return fmt.Errorf("%w (%w)", errHungUp, err)
	}
	return err
}

// watch pings this remote's idle connections and discovers other nodes through it. It does so as
// soon as the remote is connected, and then about every CheckTimeout.
func (r *remote) watch() {
	for r.ctx.Err() == nil {
		changed := r.client.nextChange()
		up := false
		for i := range r.conns {
			if c := r.conns[i].Load(); c != nil {
				up = true
				c.check()
			}
		}
		if !up {
			select {
			case <-changed:
			case <-r.ctx.Done():
			}
			continue
		}
		if r.discovers() {
			if r.client.resolving() {
				select {
				case <-changed:
				case <-r.ctx.Done():
				}
				continue
			}
			if err := r.discover(); err != nil {
				r.client.cfg.Logger.Log(r.ctx, LevelFailures, "could not read the route list", "remote", r.name.String(), "error", err)
			}
			r.client.markListed()
		}
		pause := r.client.cfg.CheckTimeout
		if len(r.forgotten) > 0 { // Nothing dials these nodes, so only the route list shows their return.
			pause = min(pause, redialInterval)
		}
		_ = sleep.For(r.ctx, jitter(pause))
	}
}

// markListed records that the client has tried to read a route list, whether or not it succeeded.
func (c *Client) markListed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.listed {
		c.listed = true
		c.update()
	}
}

// discovers reports whether the client should ask this remote for its route list, to discover other
// nodes. With Config.KnownOnly, the client asks no remote. Otherwise it always asks the remotes in
// Config.Remotes, and asks the discovered remotes only while no configured remote is connected.
func (r *remote) discovers() bool {
	n := r.client
	if r.configured || n.cfg.KnownOnly {
		return !n.cfg.KnownOnly
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !slices.ContainsFunc(n.remotes, func(o *remote) bool { return o.configured && o.up > 0 })
}

// resolving reports whether a remote that is configured by host name is still on its first attempt
// to connect. Until that attempt ends, the client does not know the remote's IP address, and would
// mistake that address in a route list for a new node.
func (c *Client) resolving() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.remotes, func(o *remote) bool {
		_, err := netip.ParseAddr(o.name.Host)
		return err != nil && o.name.Family != wire.FamilyUnix && o.up == 0 && o.lastErr == nil
	})
}

// discover reads the route list of this remote, and connects to the new nodes in the list. It also
// forgets previously discovered nodes that are unreachable and no longer listed.
func (r *remote) discover() error {
	var zero wire.ID
	c := r.conn(&zero)
	if c == nil {
		return nil
	}
	body, err := c.roundTrip(r.ctx, wire.Header{Command: wire.CmdRouteList, Flags: wire.FlagNeedAck | wire.FlagDirect | wire.FlagNoLock}, nil)
	if err != nil {
		return err
	}
	var list wire.RouteList
	if err := list.Decode(body); err != nil {
		return err
	}
	n := r.client
	n.mu.Lock()
	defer n.mu.Unlock()
	position := max(0, slices.IndexFunc(r.advertised, func(a wire.Addr) bool { return a.String() == r.name.String() }))
	known := make(map[wire.Addr]bool)
	for _, o := range n.remotes {
		for _, a := range o.advertised {
			known[a] = true
		}
		if ip, err := netip.ParseAddr(o.name.Host); err == nil {
			known[wire.AddrFrom(netip.AddrPortFrom(ip, o.name.Port))] = true
		}
	}
	listed := make(map[string]bool)
	for _, addrs := range list.Nodes() {
		for _, a := range addrs {
			listed[a.String()] = true
		}
		a := addrs[min(position, len(addrs)-1)]
		if slices.ContainsFunc(addrs, func(a wire.Addr) bool { return known[a] }) || len(n.remotes) >= maxRemotes {
			continue
		}
		ap, ok := a.AddrPort()
		if !ok || ap.Port() == 0 {
			continue
		}
		family := wire.FamilyIPv4
		if ap.Addr().Is6() {
			family = wire.FamilyIPv6
		}
		n.addRemote(wire.Remote{Host: ap.Addr().String(), Port: ap.Port(), Family: family}, false)
		known[a] = true
	}
	n.remotes = slices.DeleteFunc(n.remotes, func(o *remote) bool {
		gone := !o.configured && o.up == 0 && o.lastErr != nil && !listed[o.name.String()]
		if gone {
			o.cancel()
			r.forgotten = append(r.forgotten, o.name.String())
		}
		return gone
	})
	r.forgotten = slices.DeleteFunc(r.forgotten, func(address string) bool { return listed[address] })
	r.forgotten = r.forgotten[max(0, len(r.forgotten)-maxRemotes):]
	return nil
}

// maxRemotes limits discovery. Once the client knows this many nodes, it ignores new addresses in
// route lists.
const maxRemotes = 4096

// onThisMachine reports whether the server runs on this machine. That is the case if the server is
// reached over a Unix socket, or if both ends of a connection have the same IP address.
func (r *remote) onThisMachine() bool {
	if r.name.Family == wire.FamilyUnix {
		return true
	}
	for i := range r.conns {
		c := r.conns[i].Load()
		if c == nil {
			continue
		}
		here, _ := c.nc.LocalAddr().(*net.TCPAddr)
		there, _ := c.nc.RemoteAddr().(*net.TCPAddr)
		return here != nil && there != nil && here.IP.Equal(there.IP)
	}
	return false
}
