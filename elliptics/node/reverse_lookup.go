package node

import (
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// checkVersion reports whether a handshake asks for protocol version 2.26 or 3.0. It runs before
// any later request of the connection is executed. If it returns false, the caller closes the
// connection without a reply, which makes the client try another version.
func (c *conn) checkVersion(r *request) bool {
	h := wire.HandshakeOf(r.hdr.ID)
	switch {
	case h.Version.Same(wire.Version226):
		c.v3.Store(false)
	case h.Version.Same(wire.Version300):
		c.v3.Store(true)
	default:
		c.node.log.Info("disconnecting a client with an unsupported protocol version", "client", c.name, "version", h.Version)
		return false
	}
	return true
}

// reverseLookup executes REVERSE_LOOKUP, the handshake. It replies in the client's protocol
// version, with the node's address and the ring IDs of all enabled backends. A 2.26 client also
// gets the number of shards per secondary index. A 3.0 client gets back the number of shards that
// it sent, because protocol 3.0 has no secondary indexes.
func reverseLookup(r *request) wire.Status {
	n := r.conn.node
	c := r.conn
	h := wire.HandshakeOf(r.hdr.ID)
	if c.v3.Load() {
		h.Version = wire.Version300
	} else {
		h.Version = wire.Version226
		h.IndexShards = int32(n.cfg.IndexShards)
	}
	a := r.nodeAnswer()
	a.ID = h.ID()
	if first := n.backend(0); first != nil && a.Group == 0 {
		a.Group = first.group
	}
	c.notify.Store(true)
	c.notifying.Lock()
	defer c.notifying.Unlock()
	r.send(packet{hdr: a, body: &wire.Routes{Addrs: []wire.Addr{c.addr}, Backends: n.announced()}})
	return wire.OK
}

// nodeAnswer returns the header for a reply that describes the node itself rather than a record.
func (r *request) nodeAnswer() *wire.Header {
	a := r.answer()
	a.Flags = a.Flags &^ wire.FlagDirect
	a.Backend = 0
	a.TraceID = 0
	return a
}

// announced returns the enabled backends with their ring IDs, as the node announces them to
// clients.
func (n *Node) announced() []wire.BackendIDs {
	var all []wire.BackendIDs
	for _, b := range n.backends {
		if ids := b.announced(); len(ids) > 0 {
			all = append(all, wire.BackendIDs{Backend: b.id, Group: b.group, IDs: ids})
		}
	}
	return all
}

// pushIDs announces a change of one backend to all clients that know this node's ids. No answer is
// expected.
func (n *Node) pushIDs(b *backend) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.notify.Load() {
			// Send in a goroutine, so that a client that does not read cannot delay the
			// notifications of other clients.
			n.running.Go(func() { c.push(b) })
		}
	}
}

// maxNotificationBacklog is the number of unsent bytes above which the node disconnects a client
// instead of queuing another notification for it.
const maxNotificationBacklog = 4 << 20

var errNotReading = errors.New("the client does not read its notifications")

// push sends UPDATE_IDS for one backend. It disconnects a client that does not read, because
// notifications cannot be queued without limit.
func (c *conn) push(b *backend) {
	c.notifying.Lock()
	defer c.notifying.Unlock()
	u := wire.BackendIDs{Backend: b.id, IDs: b.announced()}
	if len(u.IDs) == 0 {
		u.Disabled = true
	} else {
		u.Group = b.group
	}
	if c.out.backlog() > maxNotificationBacklog {
		c.out.abort(errNotReading)
		return
	}
	h := wire.Header{Command: wire.CmdUpdateIDs, Flags: wire.FlagDirect | wire.FlagNoLock}
	c.out.put(packet{hdr: &h, body: &wire.UpdateIDs{Backends: []wire.BackendIDs{u}}})
}

// updateIDs ignores UPDATE_IDS, which servers send to each other. It sends no reply, and does not
// change this node's IDs.
func updateIDs(r *request) wire.Status {
	r.end()
	return wire.OK
}
