package node

import "github.com/elliptics-registry/elliptics-registry/elliptics/wire"

// nodeFlags is the value that STATUS reports as the node's flags. In dnet_ioserv, this value means
// that the server has joined a cluster. This node joins none, but clients expect the value.
const nodeFlags = 1

// nodeStatus executes STATUS. It returns the state of the node, and can make the node read-only or
// writable. It refuses to stop the process. It also refuses to change the log level, because a
// client could otherwise hide its actions. A refused request changes nothing.
func nodeStatus(r *request) wire.Status {
	n := r.conn.node
	var ask wire.NodeStatus
	if err := ask.Decode(r.payload()); err != nil {
		return wire.ErrInvalid
	}
	keep := wire.QueryNodeStatus
	switch {
	case ask.Flags != keep.Flags && ask.Flags != nodeFlags,
		ask.LogLevel != keep.LogLevel,
		ask.Status != keep.Status && ask.Status&^wire.NodeReadOnly != 0:
		return wire.ErrNotSupported
	case ask.Status != keep.Status:
		readOnly := ask.Status == wire.NodeReadOnly
		if n.readOnly.Swap(readOnly) != readOnly {
			n.log.Warn("a client changed the read-only state of the node", "client", r.conn.name, "read-only", readOnly)
		}
	}
	now := wire.NodeStatus{Flags: nodeFlags, LogLevel: logInfo}
	if n.readOnly.Load() {
		now.Status |= wire.NodeReadOnly
	}
	r.sendMore(packet{hdr: r.answer(), body: &now})
	return wire.OK
}

// logInfo is the log level that STATUS always reports, whatever the node's logger does.
const logInfo = 2
