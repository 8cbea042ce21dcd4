package export

import (
	"context"
	"io"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
)

// limiter returns a rate limiter for bytesPerSecond; 0 means no limit.
func limiter(bytesPerSecond int64) *throttle.Limiter {
	return throttle.New(bytesPerSecond, min(bytesPerSecond, 1<<20))
}

// countingWriter counts and rate-limits the bytes written to it.
type countingWriter struct {
	ctx   context.Context
	to    io.Writer
	limit *throttle.Limiter
	bytes *atomic.Int64
}

func (c *countingWriter) Write(b []byte) (int, error) {
	if err := c.limit.Wait(c.ctx, len(b)); err != nil {
		return 0, err
	}
	n, err := c.to.Write(b)
	c.bytes.Add(int64(n))
	return n, err
}
