package elliptics

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// On a slow link, a request waits for its own bytes, and for those of the requests before it. Its
// timeout therefore counts from its last progress, which is when any of these bytes were sent or
// received. Later requests do not count: the socket of a frozen server still accepts them, and a
// server with one hung disk still answers them.

const (
	// burstTime is how close requests must be to count as simultaneous. A server executes them in
	// parallel, so any of their replies can wait behind the large payloads of the others.
	burstTime = 100 * time.Millisecond
	// creditInterval is how often progress is credited to the pending calls. A timeout can be that
	// much shorter than configured.
	creditInterval = 10 * time.Millisecond
)

// period is a short time, with the earliest request that belongs to it.
type period struct {
	began time.Time
	first uint64 // a transaction number
}

// joinBurst returns the first transaction number of the burst of a request that is being queued.
// Called with c.mu held.
func (c *conn) joinBurst(trans uint64, now time.Time) uint64 {
	if now.Sub(c.burst.began) > burstTime {
		c.burst = period{now, trans}
	}
	return c.burst.first
}

// advance records progress for the calls from the given transaction number on. Called with c.mu
// held.
func (c *conn) advance(first uint64, now time.Time) {
	if now.Sub(c.moved.began) <= creditInterval {
		c.moved.first = min(c.moved.first, first)
		return
	}
	for _, p := range c.pending {
		c.credit(p)
	}
	c.moved = period{now, first}
}

// credit applies the latest period of progress to a call. Called with c.mu held.
func (c *conn) credit(p *call) {
	if c.moved.first <= p.trans && c.moved.began.After(p.progressed) {
		p.progressed = c.moved.began
	}
}

// timeLeft returns how long a call may still wait without progress.
func (c *conn) timeLeft(p *call, timeout time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.credit(p)
	return timeout - time.Since(p.progressed)
}

// reserve waits until cost bytes fit into Config.MaxQueued. Requests get room in their order, so
// all progress on the connection is that of earlier requests.
func (c *conn) reserve(ctx context.Context, cost int64, timeout time.Duration) error {
	if c.budget.TryAcquire(cost) {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for left := timeout; left > 0; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(left):
			}
			c.mu.Lock()
			left = timeout - time.Since(c.moved.began)
			c.mu.Unlock()
		}
		cancel(fmt.Errorf("%w: too many requests wait for this node", wire.ErrTimeout))
	}()
	if c.budget.Acquire(ctx, cost) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// replyReader reads the payload of a reply, and records its progress.
type replyReader struct {
	conn  *conn
	call  *call  // nil if its caller has stopped waiting
	first uint64 // the earliest call that may be waiting behind the payload
}

// begin records the arrival of a packet's header. Called with conn.mu held.
func (r *replyReader) begin(p *call, trans uint64, now time.Time) {
	r.call = p
	r.first = trans
	r.advance(now)
	if p != nil {
		r.first = p.burst
	}
}

func (r *replyReader) advance(now time.Time) {
	r.conn.advance(r.first, now)
	if r.call != nil { // It is no longer pending once its last packet has begun.
		r.call.progressed = now
	}
}

func (r *replyReader) Read(b []byte) (int, error) {
	c := r.conn
	mayWait := c.br.Buffered() == 0
	n, err := c.br.Read(b)
	if mayWait && n > 0 {
		now := time.Now()
		c.lastHeard.Store(now.UnixNano())
		c.mu.Lock()
		r.advance(now)
		c.mu.Unlock()
	}
	return n, err
}
