package kv

import (
	"context"
	"sync"
)

// Deferrer is a Store that keeps all changes in one log, of which a crash can remove only the end.
// For a context with a Deferral:
//
//   - A write returns as soon as it has its place in the log.
//   - A read may return any caller's writes before they are durable.
//   - All revisions are unknown (see Watcher), so that no cache keeps the result of such a read.
//
// Other contexts, and other processes, see only durable data.
type Deferrer interface {
	// Syncer must be called before a Deferral begins. Its result waits until the entire log is
	// durable. The result is nil if the store cannot defer writes at the moment.
	Syncer() (sync func(context.Context) error)
	// SyncKey waits until the current value of a key is durable.
	SyncKey(ctx context.Context, key string) error
}

// Deferral marks an operation that waits for the disk only at its end, and that reveals nothing
// before then. The zero value is a Deferral that has begun.
type Deferral struct {
	mu      sync.Mutex
	ended   bool
	effects []func()
}

type deferralKey struct{}

// WithDeferral returns a context that has the Deferral d, or none if d is nil.
func WithDeferral(ctx context.Context, d *Deferral) context.Context {
	if d == DeferralOf(ctx) {
		return ctx
	}
	return context.WithValue(ctx, deferralKey{}, d)
}

// DeferralOf returns the Deferral of a context, or nil. A context that outlives its Deferral has
// none.
func DeferralOf(ctx context.Context) *Deferral {
	d, _ := ctx.Value(deferralKey{}).(*Deferral)
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended {
		return nil
	}
	return d
}

// End ends the Deferral. It returns the functions that were passed to WhenDurable, in order.
func (d *Deferral) End() (effects []func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	return d.effects
}

// WhenDurable calls effect once the writes of an operation are durable, and never if their sync
// fails. Without a Deferral, it calls effect at once.
func WhenDurable(ctx context.Context, effect func()) {
	d := DeferralOf(ctx)
	if d == nil {
		effect()
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.effects = append(d.effects, effect)
}
