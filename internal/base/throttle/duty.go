package throttle

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// Duty limits a long computation to a duty cycle of 50%: the computation alternates between running
// and pausing for 50 ms each. A Duty is safe for concurrent use, and its zero value is ready to
// use.
type Duty struct {
	// Idle, if not nil, is called before each pause. If it returns true, nothing else needs the
	// machine, and the pause is omitted.
	Idle func(context.Context) bool

	mu      sync.Mutex
	resumed time.Time // the end of the last pause, which may be in the future
}

// dutySlice is how long the computation runs between pauses, and the length of a pause.
const dutySlice = 50 * time.Millisecond

// Wait pauses the caller for dutySlice if the computation has run for at least that long since its
// last pause. Concurrent callers share one pause. Wait fails only if ctx ends.
func (d *Duty) Wait(ctx context.Context) error {
	d.mu.Lock()
	now := time.Now()
	if d.resumed.IsZero() {
		d.resumed = now
	} else if now.Sub(d.resumed) >= dutySlice {
		d.resumed = now
		if d.Idle == nil || !d.Idle(ctx) {
			d.resumed = now.Add(dutySlice)
		}
	}
	pause := d.resumed.Sub(now)
	d.mu.Unlock()
	if pause <= 0 {
		return nil
	}
	return sleep.For(ctx, pause)
}
