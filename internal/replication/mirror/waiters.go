package mirror

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// abandonAfter is how long a shared request waits for upstream's headers while no client is
// waiting. It lets a client that has timed out try again.
const abandonAfter = time.Minute

var errAbandoned = fmt.Errorf("no client has waited for its response for %s: %w", abandonAfter, context.DeadlineExceeded)

// waiters counts the clients and joiners that wait for a shared request.
type waiters struct {
	mu    sync.Mutex
	count int
	idle  *time.Timer // stopped while there are waiters
}

// newWaiters returns a counter that calls abandon whenever nobody has waited for abandonAfter, even
// if the request has ended.
func newWaiters(abandon func()) *waiters {
	return &waiters{idle: time.AfterFunc(abandonAfter, abandon)}
}

// add keeps the request from being abandoned until remove is called.
func (w *waiters) add() (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count++
	w.idle.Stop()
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.count--
		if w.count == 0 {
			w.idle.Reset(abandonAfter)
		}
	}
}
