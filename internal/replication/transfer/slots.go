package transfer

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// maxSlowTransfers is the maximum number of slow blob transfers that run in addition to
// Options.Jobs. A transfer is slow once it has taken longer than Options.SlowAfter. The number is
// limited because each transfer needs a connection and a buffer.
const maxSlowTransfers = 12

// acquireSlot waits for one of c.slots, which limit the concurrent transfers. If the transfer is
// still running after Options.SlowAfter, it moves to one of c.slowSlots, so that another transfer
// can start. A slow transfer is moved rather than interrupted, because some sources cannot resume a
// download.
func (c *Copier) acquireSlot(ctx context.Context) (release func(), err error) {
	if err := c.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	if c.opt.SlowAfter == 0 {
		return func() { c.slots.Release(1) }, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	held := make(chan *semaphore.Weighted, 1)
	go func() {
		if sleep.For(ctx, c.opt.SlowAfter) != nil || c.slowSlots.Acquire(ctx, 1) != nil {
			held <- c.slots
			return
		}
		c.slots.Release(1)
		held <- c.slowSlots
	}()
	return func() { cancel(); (<-held).Release(1) }, nil
}
