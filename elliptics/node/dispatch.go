package node

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// command describes how one command is executed.
type command struct {
	// run executes the request and returns its status. It sends any reply that has a payload, but
	// leaves a plain acknowledgement to its caller.
	run func(*request) wire.Status
	// backend is set if the command works on the records of a backend.
	backend bool
	lock    lockMode
	acks    acks
}

// acks specifies in which cases the node acknowledges a command that has no other reply.
type acks uint8

const (
	acksIfAsked  acks = iota // acknowledge only if the request has the flag NEED_ACK
	acksFailures             // acknowledge every failure, and a success only with NEED_ACK
	acksAlways
)

// commands are the supported commands. Any other command fails with wire.ErrNotSupported.
var commands = map[wire.Command]*command{
	wire.CmdLookup:   {run: lookup, backend: true, lock: lockShared, acks: acksAlways},
	wire.CmdRead:     {run: read, backend: true, lock: lockShared, acks: acksAlways},
	wire.CmdWrite:    {run: write, backend: true, lock: lockExclusive, acks: acksAlways},
	wire.CmdDel:      {run: del, backend: true, lock: lockExclusive, acks: acksFailures},
	wire.CmdBulkRead: {run: bulkRead, backend: true, lock: lockShared, acks: acksAlways},
	wire.CmdIterator: {run: iterate, backend: true, acks: acksAlways},

	wire.CmdReadRange: {run: readRange, backend: true, acks: acksAlways},

	wire.CmdIndexesUpdate:   {run: indexesUpdate, backend: true, lock: lockExclusive, acks: acksAlways},
	wire.CmdIndexesInternal: {run: indexesInternal, backend: true, lock: lockExclusive, acks: acksAlways},
	wire.CmdIndexesFind:     {run: indexesFind, backend: true, lock: lockShared, acks: acksAlways},

	wire.CmdReverseLookup:  {run: reverseLookup},
	wire.CmdRouteList:      {run: routeList},
	wire.CmdAuth:           {run: auth},
	wire.CmdUpdateIDs:      {run: updateIDs},
	wire.CmdStatus:         {run: nodeStatus},
	wire.CmdMonitorStat:    {run: monitorStat},
	wire.CmdBackendStatus:  {run: backendStatus},
	wire.CmdBackendControl: {run: backendControl},
}

// hasIOAttr reports whether the payload of a command is one wire.IOAttr, followed by any data.
func hasIOAttr(c wire.Command) bool {
	return c == wire.CmdWrite || c == wire.CmdRead || c == wire.CmdDel || c == wire.CmdReadRange
}

// isIndexes reports whether c is a secondary-index command, which protocol 3.0 does not have.
func isIndexes(c wire.Command) bool {
	return c == wire.CmdIndexesUpdate || c == wire.CmdIndexesInternal || c == wire.CmdIndexesFind
}

// dispatch queues or starts a request. It never waits for other requests.
func (n *Node) dispatch(r *request) {
	r.began = time.Now()
	if !r.conn.external {
		n.ownRequest.Store(clock())
	}
	r.cmd = commands[r.hdr.Command]
	r.hdr.Status = wire.OK
	needsBackend := r.cmd == nil || r.cmd.backend
	if needsBackend {
		r.backend, r.store = n.backendFor(&r.hdr)
	}
	r.hdr.Backend = -1
	if r.backend != nil {
		r.hdr.Backend = int32(r.backend.id)
	}
	if n.cfg.Intercept != nil && r.injectFault(n.cfg.Intercept) {
		return
	}
	if r.cmd == nil || (needsBackend && r.backend == nil) || (r.conn.v3.Load() && isIndexes(r.hdr.Command)) {
		n.stats.count(r, wire.ErrNotSupported)
		if r.needAck() || r.backend != nil {
			r.ack(wire.ErrNotSupported)
		} else {
			r.end()
		}
		r.recycle()
		return
	}
	r.lock = r.cmd.lock
	if r.lock != lockNone && r.hdr.Flags&wire.FlagNoLock == 0 {
		r.locked = true
		if !r.backend.queue.lock(r) {
			return
		}
	}
	if !r.conn.answerAtOnce(r) {
		r.start()
	}
}

// start executes r on another goroutine.
func (r *request) start() { r.conn.node.start(r.execute) }

// start calls the function do on an idle goroutine if there is one, else on a new one.
func (n *Node) start(do func()) {
	select {
	case n.idle <- do:
	default:
		go n.work(do)
	}
}

// maxIdle limits the number of idle worker goroutines that are kept for reuse.
const maxIdle = 64

// work calls the function do and then waits for further functions to run. Reusing the goroutine
// avoids growing a new stack for each request.
func (n *Node) work(do func()) {
	for {
		do()
		if n.idlers.Add(1) > maxIdle {
			n.idlers.Add(-1)
			return
		}
		select {
		case do = <-n.idle:
			n.idlers.Add(-1)
		case <-n.stopping:
			return
		}
	}
}

func (r *request) execute() {
	if d := r.delay(); d > 0 {
		r.wait(d)
	}
	s, done := r.replicated()
	if !done {
		s = r.cmd.run(r)
	}
	r.conn.node.stats.count(r, s)
	if !r.answered {
		if r.cmd.acks == acksAlways || r.needAck() || (r.cmd.acks == acksFailures && s != wire.OK) {
			r.ack(s)
		} else {
			r.end()
		}
	}
	r.recycle()
}

// delay returns the artificial delay of this request that a test or BACKEND_CONTROL has requested.
func (r *request) delay() time.Duration {
	d := r.fault.Delay
	if r.backend != nil {
		d += time.Duration(r.backend.delay.Load())
	}
	return d
}

// wait sleeps for d, or until the node stops reading from the connection.
func (r *request) wait(d time.Duration) {
	ctx, cancel := context.WithTimeout(r.conn.reading, d)
	defer cancel()
	<-ctx.Done()
}

// pause sleeps for d, or until the node stops.
func (n *Node) pause(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-n.stopping:
	}
}

// statusOf converts an engine error to the status for the client, and logs unexpected errors.
func (n *Node) statusOf(r *request, err error) wire.Status {
	var s wire.Status
	switch {
	case err == nil:
		return wire.OK
	case errors.As(err, &s):
		return s
	case errors.Is(err, engine.ErrNotFound):
		return wire.ErrNotFound
	case errors.Is(err, engine.ErrCorrupt):
		s = wire.ErrChecksum
	case errors.Is(err, engine.ErrNoSpace):
		s = wire.ErrNoSpace
	case errors.Is(err, engine.ErrReadOnly):
		s = wire.ErrReadOnly
	case errors.Is(err, engine.ErrClosed), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return wire.ErrAgain // the node or the backend is closing, or the client has disconnected
	default:
		s = wire.ErrIO
	}
	n.failures.Do(func() { // rate-limit the log, because a lost file affects many requests
		n.log.Error("request failed", "command", r.hdr.Command, "key", r.hdr.ID.Short(),
			"group", r.hdr.Group, "backend", r.hdr.Backend, "status", int(s), "error", err)
	})
	return s
}
