package local

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// calls counts the direct calls to the node. It has the same counters that an Elliptics client
// keeps for network requests.
type calls struct {
	ended, unanswered, refused, nanos atomic.Uint64
	running                           atomic.Int64
	buckets                           [16]atomic.Uint64 // latency histogram for elliptics.LatencyBuckets; the last element counts slower calls
}

var bounds = elliptics.LatencyBuckets()

// Stats returns the call counters in the format of a client's request statistics.
func (s *KV) Stats() elliptics.RequestStats {
	c := &s.calls
	r := elliptics.RequestStats{
		Requests: c.ended.Load(), Unanswered: c.unanswered.Load(), Refused: c.refused.Load(),
		InFlight: c.running.Load(), Total: time.Duration(c.nanos.Load()), Buckets: make([]uint64, len(c.buckets)),
	}
	for i := range c.buckets {
		r.Buckets[i] = c.buckets[i].Load()
	}
	return r
}

// call tracks one call to the node for metrics and tracing.
type call struct {
	store  *KV
	op     string
	id     wire.ID
	began  time.Time
	ctx    context.Context
	cancel context.CancelFunc // set by call.limit; nil until then
	traced func(error)        // ends the trace span; nil without tracing
}

// begin starts tracking a call. The key is used only for tracing.
func (s *KV) begin(ctx context.Context, op, key string, id wire.ID) call {
	c := call{store: s, op: op, id: id, began: time.Now(), ctx: ctx}
	if s.trace != nil {
		c.ctx, c.traced = s.trace(ctx, op, s.group, format.KeyKind(key))
	}
	s.calls.running.Add(1)
	return c
}

// limit applies Options.Timeout to a call that may block, and returns the context for that call.
func (c *call) limit() context.Context {
	c.ctx, c.cancel = lag.WithTimeout(c.ctx, c.store.opt.Timeout, c.store.late)
	return c.ctx
}

// Do runs the given function with Options.Timeout, and traces and counts the call as an operation
// on key. Package replicated uses Do for operations that go through Raft.
func (s *KV) Do(ctx context.Context, op, key string, call func(context.Context) error) error {
	c := s.begin(ctx, op, key, s.ID(key))
	return c.end(call(c.limit()))
}

// end finishes tracking a call. If err is nil or an expected status, such as wire.ErrNotFound, end
// returns it unchanged. Any other error is wrapped in an *elliptics.Error that names the operation
// and the key.
func (c *call) end(err error) error {
	if c.cancel != nil {
		c.cancel()
	}
	if c.traced != nil {
		c.traced(err)
	}
	counts := &c.store.calls
	counts.running.Add(-1)
	counts.ended.Add(1)
	if err == nil {
		counts.answered(time.Since(c.began))
		return nil
	}
	var status wire.Status
	switch {
	case errors.Is(err, node.ErrNeedsRequest): // The node is stopping, or the group is disabled.
		err = wire.ErrNoRoute
	case !errors.As(err, &status) || status == wire.ErrTimeout:
		if !errors.Is(err, context.Canceled) {
			counts.unanswered.Add(1)
		}
	default:
		counts.answered(time.Since(c.began))
		switch status {
		case wire.OK, wire.ErrNotFound, wire.ErrConflict, wire.ErrTooBig:
			return err
		}
		counts.refused.Add(1)
	}
	return &elliptics.Error{Op: c.op, Group: c.store.group, Remote: c.store.node.Remote(), Key: c.id, Err: err}
}

func (c *calls) answered(took time.Duration) {
	c.nanos.Add(uint64(took))
	at := 0
	for at < len(bounds) && took > bounds[at] {
		at++
	}
	c.buckets[at].Add(1)
}
