// Package throttle limits a rate of bytes with a token bucket.
package throttle

import (
	"context"

	"golang.org/x/time/rate"
)

// Limiter is a token bucket. Unlike a rate.Limiter, it accepts a request that exceeds the burst
// size, and waits for it in parts. A nil Limiter imposes no limit. A Limiter is safe for concurrent
// use.
type Limiter struct{ bucket *rate.Limiter }

// New returns a Limiter for bytesPerSecond, or nil if that is not positive. burst is the number of
// bytes that may pass without waiting.
func New(bytesPerSecond, burst int64) *Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	return &Limiter{rate.NewLimiter(rate.Limit(bytesPerSecond), int(max(burst, 1)))}
}

// Wait blocks until n bytes may pass. It fails if ctx ends first, or if the wait would exceed the
// deadline of ctx.
func (l *Limiter) Wait(ctx context.Context, n int) error {
	for l != nil && n > 0 {
		part := min(n, l.bucket.Burst())
		if err := l.bucket.WaitN(ctx, part); err != nil {
			return err
		}
		n -= part
	}
	return nil
}
