package elliptics

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// These are aliases of the types in package wire that administrative requests use.
type (
	// NodeStatus is the state of a server.
	NodeStatus = wire.NodeStatus
	// BackendStatus is the state of a backend.
	BackendStatus = wire.BackendStatus
	// BackendControl is a change to a backend.
	BackendControl = wire.BackendControl
	// MonitorCategories selects which parts of a server's statistics Client.Monitor returns.
	MonitorCategories = wire.MonitorCategories
)

// Status returns the state of a server, named by its address as in RemoteStatus.
func (c *Client) Status(ctx context.Context, remote string) (NodeStatus, error) {
	return c.SetStatus(ctx, remote, wire.QueryNodeStatus)
}

// SetStatus changes a server's flags, state and log level, for example to make it read-only or to
// stop it, and returns the new state. To change only some fields, start from a copy of
// wire.QueryNodeStatus, in which every field means "leave unchanged".
func (c *Client) SetStatus(ctx context.Context, remote string, status NodeStatus) (NodeStatus, error) {
	var got NodeStatus
	body, err := c.queryServer(ctx, "status", remote, wire.Header{Command: wire.CmdStatus, Flags: wire.FlagDirect}, status.Append(nil))
	if err == nil {
		err = serverError("status", remote, got.Decode(body))
	}
	return got, err
}

// Monitor asks a server for its statistics, and decodes them into v with json.Unmarshal. For
// example, v can point to a map, a structure, or a json.RawMessage. A server without a configured
// monitor returns {"monitor_status":"disabled"}.
func (c *Client) Monitor(ctx context.Context, remote string, categories MonitorCategories, v any) error {
	req := wire.MonitorRequest{Categories: categories}
	h := wire.Header{Command: wire.CmdMonitorStat, Flags: wire.FlagDirect | wire.FlagNoLock}
	body, err := c.queryServer(ctx, "monitor", remote, h, req.Append(nil))
	if err != nil {
		return err
	}
	var reply wire.MonitorReply
	if err := reply.Decode(body); err != nil {
		return serverError("monitor", remote, err)
	}
	if err := json.Unmarshal(reply.JSON, v); err != nil {
		return serverError("monitor", remote, fmt.Errorf("statistics: %w", err))
	}
	return nil
}

// BackendStatus lists the backends of a server, including disabled ones.
func (c *Client) BackendStatus(ctx context.Context, remote string) ([]BackendStatus, error) {
	h := wire.Header{Command: wire.CmdBackendStatus, Flags: wire.FlagDirect}
	body, err := c.queryServer(ctx, "backend status", remote, h, nil)
	if err != nil {
		return nil, err
	}
	var list wire.BackendStatuses
	if err := list.Decode(body); err != nil {
		return nil, serverError("backend status", remote, err)
	}
	return list.Backends, nil
}

// ControlBackend changes a backend of a server, and returns the backend's new state. It can enable
// or disable the backend, start or stop its defragmentation, change its ids, make it read-only or
// writable, or delay its requests. It fails with these errors:
//
//   - wire.ErrAlready if the backend is already in the requested state.
//   - wire.ErrInProgress or ErrAgain while the state is changing.
//   - ErrInvalid if there is no such backend. dnet_ioserv 2.27.10 returns ErrNotFound instead.
func (c *Client) ControlBackend(ctx context.Context, remote string, control BackendControl) (BackendStatus, error) {
	h := wire.Header{ID: control.ControlID(), Command: wire.CmdBackendControl, Flags: wire.FlagDirect}
	op := fmt.Sprintf("control of backend %d", control.Backend)
	body, err := c.queryServer(ctx, op, remote, h, control.Append(nil))
	if err != nil {
		return BackendStatus{}, err
	}
	var list wire.BackendStatuses
	err = list.Decode(body)
	switch {
	case err != nil:
	case len(list.Backends) != 1:
		err = fmt.Errorf("%w: the reply unexpectedly describes %d backends", wire.ErrProtocol, len(list.Backends))
	case list.Backends[0].Backend != control.Backend:
		err = fmt.Errorf("%w: the reply unexpectedly describes backend %d", wire.ErrProtocol, list.Backends[0].Backend)
	}
	if err != nil {
		return BackendStatus{}, serverError(op, remote, err)
	}
	return list.Backends[0], nil
}

// queryServer sends an administrative request to a server and returns the payload of the reply.
func (c *Client) queryServer(ctx context.Context, op, remote string, h wire.Header, payload []byte) ([]byte, error) {
	if c.ctx.Err() != nil {
		return nil, serverError(op, remote, ErrClosed)
	}
	r := c.remote(remote)
	if r == nil {
		return nil, serverError(op, remote, fmt.Errorf("%w: the node is not known", wire.ErrNoRoute))
	}
	to := r.conn(&h.ID)
	if to == nil {
		return nil, serverError(op, remote, fmt.Errorf("%w: the node is not connected", wire.ErrNoRoute))
	}
	h.Flags |= wire.FlagNeedAck
	body, err := to.roundTrip(ctx, h, payload)
	return body, serverError(op, remote, err)
}

// serverError wraps the error of an administrative request. It returns nil for nil.
func serverError(op, remote string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Remote: remote, Err: err}
}
