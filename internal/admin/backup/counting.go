package backup

import (
	"context"
	"io"
	"sync/atomic"

	"golang.org/x/time/rate"
)

// limiter bounds bytes in a second; nil: without a limit.
func limiter(bytes int64) *rate.Limiter {
	if bytes == 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(bytes), int(max(min(bytes, 1<<20), 1)))
}

// wait lets n bytes pass.
func wait(ctx context.Context, limit *rate.Limiter, n int) error {
	for limit != nil && n > 0 {
		now := min(n, limit.Burst())
		if err := limit.WaitN(ctx, now); err != nil {
			return err
		}
		n -= now
	}
	return nil
}

// counting counts what is written, and bounds its rate.
type counting struct {
	ctx   context.Context
	to    io.Writer
	limit *rate.Limiter
	bytes *atomic.Int64
}

func (c *counting) Write(b []byte) (int, error) {
	if err := wait(c.ctx, c.limit, len(b)); err != nil {
		return 0, err
	}
	n, err := c.to.Write(b)
	c.bytes.Add(int64(n))
	return n, err
}
