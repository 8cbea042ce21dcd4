package bulk

import (
	"context"
	"time"
)

type (
	schedulerKey struct{}
	transferKey  struct{}
)

// Attach returns a context in which s schedules the bulk work. In a context without a scheduler,
// the functions of this package do nothing.
func (s *Scheduler) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, schedulerKey{}, s)
}

// AwaitHandshake waits for a turn to compute a TLS handshake, or until ctx ends. serverName is the
// host name that the client has asked for (SNI), or "".
func AwaitHandshake(ctx context.Context, serverName string) {
	lane := Handshake
	if serverName == "" {
		lane = Nameless
	}
	if s, ok := ctx.Value(schedulerKey{}).(*Scheduler); ok {
		s.await(ctx, lane)
	}
}

// transfer is the state of one download or upload.
type transfer struct {
	scheduler *Scheduler
	lane      Lane
	turnBegan time.Time // zero before the first turn
}

// Begin starts a transfer, and returns the context for its calls of Yield. The caller must call end
// exactly once.
func Begin(ctx context.Context, lane Lane) (_ context.Context, end func()) {
	s, ok := ctx.Value(schedulerKey{}).(*Scheduler)
	if !ok {
		return ctx, func() {}
	}
	s.transfers.Add(1)
	return context.WithValue(ctx, transferKey{}, &transfer{scheduler: s, lane: lane}), func() { s.transfers.Add(-1) }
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
		t.scheduler.await(ctx, t.lane)
	}
	t.turnBegan = time.Now()
}
