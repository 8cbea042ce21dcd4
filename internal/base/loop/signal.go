package loop

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// Signal wakes the loops that wait for an event, such as a write. The zero value is ready for
// concurrent use. A nil Signal stands for events that cannot be observed, so its loops poll.
type Signal struct {
	next atomic.Pointer[chan struct{}] // nil while no loop waits
}

// Notify reports an event whose effect is already visible. It never blocks.
func (s *Signal) Notify() {
	if s.next.Load() == nil {
		return
	}
	if waiting := s.next.Swap(nil); waiting != nil {
		close(*waiting)
	}
}

// Next returns a channel that the next Notify closes, or nil if s is nil. To miss no event, call it
// before reading the state that the events change.
func (s *Signal) Next() <-chan struct{} {
	if s == nil {
		return nil
	}
	for {
		if waiting := s.next.Load(); waiting != nil {
			return *waiting
		}
		s.next.CompareAndSwap(nil, new(make(chan struct{})))
	}
}

// Wake notifies the one loop that receives from c, unless a notification is already pending. The
// channel needs a capacity of one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Rest waits until event is closed or limit has passed, but at least for pause. If event is nil, it
// waits only for pause. If ctx ends first, it returns context.Cause(ctx).
func Rest(ctx context.Context, event <-chan struct{}, pause, limit time.Duration) error {
	if event == nil {
		return sleep.For(ctx, pause)
	}
	began := time.Now()
	select {
	case <-event:
		return sleep.For(ctx, pause-time.Since(began))
	case <-time.After(max(pause, limit)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// OnSignal is like Every, but extends a pause up to limit while s has reported no event since the
// previous round began.
func OnSignal(ctx context.Context, s *Signal, pause, limit time.Duration) Rounds {
	return func(yield func() bool) {
		var event <-chan struct{}
		for Rest(ctx, event, pause, limit) == nil {
			event = s.Next()
			if !yield() {
				return
			}
		}
	}
}
