package bulk

import (
	"context"
	"time"
)

type (
	connectionKey struct{}
	transferKey   struct{}
)

// connection is the origin of bulk work.
type connection struct {
	scheduler *Scheduler
	client    string
	number    uint64
}

// Attach returns a context in which s schedules the bulk work of a new connection. client is the
// remote address without the port. In any other context, the functions of this package do nothing.
func (s *Scheduler) Attach(ctx context.Context, client string) context.Context {
	return context.WithValue(ctx, connectionKey{}, &connection{scheduler: s, client: client, number: s.sequence.Add(1)})
}

// AwaitHandshake waits for a turn to compute a TLS handshake, or until ctx ends. serverName is the
// host name that the client has asked for (SNI), or "".
func AwaitHandshake(ctx context.Context, serverName string) {
	lane := Handshake
	if serverName == "" {
		lane = Nameless
	}
	if c, ok := ctx.Value(connectionKey{}).(*connection); ok {
		c.scheduler.await(ctx, lane, standing{})
	}
}

// transfer is the state of one download or upload.
type transfer struct {
	*connection
	lane      Lane
	turnBegan time.Time // zero before the first turn
}

// Begin starts a transfer, and returns the context for its calls of Yield. The caller must call end
// exactly once.
func Begin(ctx context.Context, lane Lane) (_ context.Context, end func()) {
	c, ok := ctx.Value(connectionKey{}).(*connection)
	if !ok {
		return ctx, func() {}
	}
	s := c.scheduler
	s.transfers.Add(1)
	return context.WithValue(ctx, transferKey{}, &transfer{connection: c, lane: lane}), func() { s.transfers.Add(-1) }
}

// Yield waits for the next turn if the transfer in ctx has used up its current one. It returns
// early if ctx ends, and does nothing if ctx has no transfer.
//
// Call Yield before each piece of work, and hold no lock and as little memory as possible, because
// thousands of transfers may be waiting. The calls for one transfer must not be concurrent.
func Yield(ctx context.Context) {
	t, ok := ctx.Value(transferKey{}).(*transfer)
	if !ok || time.Since(t.turnBegan) < quantum {
		return
	}
	if t.scheduler.isContended() {
		t.scheduler.await(ctx, t.lane, t.chargeTurn())
	}
	t.turnBegan = time.Now()
}

// chargeTurn counts a turn toward the client's service, and returns the standing with which to wait
// for it. All uploads have the same standing, because a waiting upload holds buffers.
func (t *transfer) chargeTurn() standing {
	if t.lane != Download {
		return standing{}
	}
	a := t.scheduler.accountOf(t.client)
	return standing{rank: a.rank, connection: t.number, service: a.service.Add(1)}
}
