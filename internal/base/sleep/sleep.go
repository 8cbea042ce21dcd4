// Package sleep provides a time.Sleep that a context can interrupt.
package sleep

import (
	"context"
	"time"
)

// For waits until d has passed. If ctx ends first, it returns context.Cause(ctx).
func For(ctx context.Context, d time.Duration) error {
	// In virtual time, a timer that is already due can crash the race detector.
	// See go.dev/issue/78156.
	if d <= 0 {
		return context.Cause(ctx)
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
