package local

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// calls counts calls as a client counts its requests.
type calls struct {
	ended, unanswered, refused, nanos atomic.Uint64
	running                           atomic.Int64
	buckets                           [16]atomic.Uint64 // as bounds, and a last one
}

var bounds = elliptics.LatencyBuckets()

// Stats returns what a client of the node would count.
func (s *Store) Stats() elliptics.RequestStats {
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

// call is a call of the node.
type call struct {
	store  *Store
	op     string
	id     wire.ID
	began  time.Time
	ctx    context.Context
	cancel context.CancelFunc // of limit; nil before
	traced func(error)        // nil: not traced
}

// begin begins a call. key is for its trace.
func (s *Store) begin(ctx context.Context, op, key string, id wire.ID) call {
	c := call{store: s, op: op, id: id, began: time.Now(), ctx: ctx}
	if s.trace != nil {
		c.ctx, c.traced = s.trace(ctx, op, s.group, format.KeyKind(key))
	}
	s.calls.running.Add(1)
	return c
}

// limit returns the context of a call that may have to wait, for Options.Timeout at most.
func (c *call) limit() context.Context {
	c.ctx, c.cancel = context.WithTimeoutCause(c.ctx, c.store.opt.Timeout, c.store.late)
	return c.ctx
}

// Do traces and counts a call that others answer. key is what it is about.
func (s *Store) Do(ctx context.Context, op, key string, call func(context.Context) error) error {
	c := s.begin(ctx, op, key, s.ID(key))
	return c.end(call(c.limit()))
}

// end ends a call. Unless err is a usual answer, it says what it was about.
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
	var status wire.Status
	switch {
	case errors.Is(err, node.ErrNeedsRequest): // it stops, or the group is disabled
		err = wire.ErrNoRoute
	case err != nil && !errors.As(err, &status) || status == wire.ErrTimeout:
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
