// Package lag provides timeouts that do not count the time for which the process itself lags,
// because it is overloaded, throttled, or suspended. They suit calls that run within the process,
// whose timeouts should detect a hung disk rather than a busy processor.
package lag

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"
)

// steps is the number of parts into which a timeout is divided. It exceeds the number of times that
// a call to the storage normally waits in the run queue.
const steps = 50

// WithTimeout is like context.WithTimeoutCause, but measures the time d in steps. Each step begins
// only after the previous one has passed through the run queue. In an idle process, the context
// expires after about d. In a busy one, the work that it limits has had many chances to run.
//
// The context reports no deadline. After it has expired, a context that is derived from it reports
// context.Canceled with the given cause, which must not be nil.
func WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	t := &timeout{cause: cause, step: d / steps, left: steps}
	t.Context, t.cancel = context.WithCancelCause(parent)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(t.step, t.advance)
	return t, t.stop
}

type timeout struct {
	context.Context
	cancel context.CancelCauseFunc
	cause  error
	step   time.Duration

	mu    sync.Mutex
	timer *time.Timer
	left  int // the number of remaining steps
}

// Err implements context.Context.
func (t *timeout) Err() error {
	err := t.Context.Err()
	if err != nil && errors.Is(context.Cause(t.Context), t.cause) {
		return context.DeadlineExceeded
	}
	return err
}

// advance ends a step.
func (t *timeout) advance() {
	runtime.Gosched() // The goroutine of a timer starts at the front of the run queue.
	t.mu.Lock()
	defer t.mu.Unlock()
	t.left--
	switch {
	case t.left == 0:
		t.cancel(t.cause)
	case t.Context.Err() == nil:
		t.timer.Reset(t.step)
	}
}

func (t *timeout) stop() {
	t.cancel(nil)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
}
