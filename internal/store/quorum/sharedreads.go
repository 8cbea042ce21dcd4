package quorum

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// SharedReads coalesces concurrent reads of the same data. Callers that arrive during a read wait
// for it to finish, and then share the next read. They must not join the running read, because it
// could miss a write that was acknowledged just before they arrived.
type SharedReads struct {
	mu      sync.Mutex
	running *sharedRead
	queued  *sharedRead // the read that starts when the running read has finished; nil if no caller is waiting
}

type sharedRead struct {
	asOf time.Time // the latest kv.ReadTime among the callers that share this read
	// stale is the permission for stale reads. It is nil unless all callers that share this read
	// permit them.
	stale *kv.StaleReads
	done  chan struct{}
	err   error
}

// Sequencer lets a simulated kv.Store control the order in which callers enter SharedReads.Do, so
// that its runs are repeatable. The callers that share a read all wake at the same time, so the Go
// scheduler would otherwise decide which of them starts the next read.
type Sequencer interface {
	// WaitTurn blocks until it is the caller's turn to start or join a read.
	WaitTurn(ctx context.Context)
}

// Do performs a read or shares one. It either calls read itself, or waits for the result of a
// shared read that begins after this call of Do. All callers of one SharedReads must pass
// equivalent callbacks.
func (s *SharedReads) Do(ctx context.Context, gs *Groups, read func(ctx context.Context) error) error {
	if seq, ok := gs.Store.(Sequencer); ok {
		seq.WaitTurn(ctx)
	}
	stale := kv.StaleReadsOf(ctx)
	s.mu.Lock()
	call := s.queued
	if call == nil {
		call = &sharedRead{done: make(chan struct{})}
		if s.running == nil {
			s.running = call
			s.mu.Unlock()
			s.run(ctx, gs, read, call)
			return call.err
		}
		s.queued, call.stale = call, &kv.StaleReads{}
	}
	if stale == nil {
		call.stale = nil
	}
	if t := kv.ReadTime(ctx); t.After(call.asOf) {
		call.asOf = t
	}
	s.mu.Unlock()
	select {
	case <-call.done:
		if cause := call.stale.Used(); cause != nil {
			stale.Use(cause)
		}
		return call.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run performs a read, and then starts the queued read, if any.
func (s *SharedReads) run(ctx context.Context, gs *Groups, read func(ctx context.Context) error, call *sharedRead) {
	call.err = read(ctx)
	s.mu.Lock()
	next := s.queued
	s.running, s.queued = next, nil
	s.mu.Unlock()
	close(call.done)
	if next != nil {
		// Run the read detached from the callers' contexts. It serves all waiting callers, so no
		// single caller may cancel it.
		gs.Tasks.Begin()
		go func() {
			defer gs.Tasks.End()
			ctx, cancel := context.WithTimeout(kv.AsOf(context.WithoutCancel(ctx), next.asOf), gs.opt.Timeout)
			defer cancel()
			s.run(kv.WithStaleReads(ctx, next.stale), gs, read, next)
		}()
	}
}
