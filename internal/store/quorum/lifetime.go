package quorum

import (
	"context"
	"sync"
	"time"
)

// Tasks tracks background goroutines so that Close can wait for them. It is safe for concurrent
// use.
type Tasks struct {
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	abandoned context.Context // ends when Abandon is called
	abandon   context.CancelFunc
}

func newTasks() *Tasks {
	l := &Tasks{}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.abandoned, l.abandon = context.WithCancel(context.Background())
	return l
}

// Closed reports whether Close was called.
func (l *Tasks) Closed() bool { return l.ctx.Err() != nil }

// Begin makes Close wait until End is called.
func (l *Tasks) Begin() { l.wg.Add(1) }

// End marks the work of one call of Begin as done.
func (l *Tasks) End() { l.wg.Done() }

// Start runs f in the background with a context that ends when Close is called or after the timeout
// d. After Close, Start does nothing.
func (l *Tasks) Start(d time.Duration, f func(ctx context.Context)) {
	if l.Closed() {
		return
	}
	l.Begin()
	go func() {
		defer l.End()
		ctx, cancel := context.WithTimeout(l.ctx, d)
		defer cancel()
		f(ctx)
	}()
}

// Close cancels the contexts of the functions passed to Start, and waits for all background work.
func (l *Tasks) Close() {
	l.cancel()
	l.wg.Wait()
}

// Abandon cancels each present and future write to a group as soon as its caller no longer waits
// for it, so that an unresponsive group cannot delay Close. Such a write counts as missed.
func (l *Tasks) Abandon() { l.abandon() }
