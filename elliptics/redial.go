package elliptics

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// TCP retransmits with exponential backoff, so a dial or a request to a silent host can stay
// unanswered long after the host has returned. Only a fresh dial notices the return promptly.

const (
	// redialInterval is the time between two dials to an unreachable node.
	redialInterval = time.Second
	// redialTimeout bounds each further dial beside a pending one, and so limits their number.
	redialTimeout = 3 * redialInterval
)

// dial returns the result of the first dial that ends. The first one may last as long as ctx, for
// the sake of slow networks and resolvers. Meanwhile, another one starts every redialInterval.
func (r *remote) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	returned := make(chan struct{})
	defer close(returned)
	deliver := func(nc net.Conn, err error) {
		select {
		case results <- result{nc, err}:
		case <-returned:
			if err == nil {
				nc.Close()
			}
		}
	}
	network, address := r.name.Dial()
	redial := func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(redialTimeout, cancel).Stop()
		if nc, err := r.client.cfg.Dial(ctx, network, address); err == nil || ctx.Err() == nil {
			deliver(nc, err)
		}
	}
	r.client.wg.Go(func() { deliver(r.client.cfg.Dial(ctx, network, address)) })
	for {
		select {
		case first := <-results:
			return first.conn, first.err
		case <-time.After(redialInterval):
			r.client.spawn(redial)
		}
	}
}

// closeAfterOutage closes the connection if its host has been silent, and then answers a dial but
// still no request. The host of a server that is merely slow answers every dial at once.
func (c *conn) closeAfterOutage(ctx context.Context) {
	for {
		heard, sent := c.lastHeard.Load(), c.fullSteps.Load()
		wasWaiting := c.awaitsReply()
		staysSilent := func(d time.Duration) bool {
			return sleep.For(ctx, d) == nil && c.lastHeard.Load() == heard && c.fullSteps.Load() == sent
		}
		if staysSilent(redialInterval) && wasWaiting && c.remote.awaitHost(ctx) && staysSilent(redialInterval/2) {
			c.close(errors.New("the host has been unreachable"))
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// awaitsReply reports whether a request is unanswered, even one that its caller has abandoned.
func (c *conn) awaitsReply() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pending) > 0 || c.silent
}

// awaitHost waits until a dial succeeds or fails, and reports whether the host was silent for
// longer than a lost packet explains.
func (r *remote) awaitHost(ctx context.Context) (wasSilent bool) {
	begun := time.Now()
	if nc, err := r.dial(ctx); err == nil {
		nc.Close()
	}
	return time.Since(begun) >= 2*redialInterval
}
