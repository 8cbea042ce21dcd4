// Package loop runs periodic work in the background.
package loop

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// Rounds is an iterator without values, for use as in "for range loop.Every(ctx, time.Second)".
type Rounds func(yield func() bool)

// Every yields after each pause, until ctx ends. A pause begins when the previous round ends, so
// slow rounds never run back to back.
func Every(ctx context.Context, pause time.Duration) Rounds {
	return func(yield func() bool) {
		for sleep.For(ctx, pause) == nil {
			if !yield() {
				return
			}
		}
	}
}

// NowAndEvery is like Every, but begins with a round instead of a pause.
func NowAndEvery(ctx context.Context, pause time.Duration) Rounds {
	return func(yield func() bool) {
		if ctx.Err() == nil && yield() {
			Every(ctx, pause)(yield)
		}
	}
}

// Start calls run in a new goroutine. The function stop cancels the context of run, and waits until
// run has returned. It may be called more than once.
func Start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
