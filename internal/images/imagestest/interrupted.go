package imagestest

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Interrupted wraps a registry's storage to simulate a race or a crash. After a given number of
// storage operations, it either runs an action, such as a request to another registry, or makes all
// further operations fail as if the registry had been killed.
type Interrupted struct {
	*MemStore
	Left atomic.Int64
	lock chan struct{} // unlike a mutex, it lets virtual time pass while the action sleeps
	by   func()        // the interrupting action, or nil to kill the registry
}

func NewInterrupted(groups *MemStore) *Interrupted {
	s := &Interrupted{MemStore: groups, lock: make(chan struct{}, 1)}
	s.Left.Store(math.MaxInt64)
	return s
}

// Interrupt arranges for an action to run after the given number of storage operations.
func (s *Interrupted) Interrupt(operations int64, action func()) {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	s.by = action
	s.Left.Store(operations)
}

// Stride returns the step size for a test that interrupts a request at every nth storage operation.
// It normally returns its argument. With -short, which is used with the race detector, it returns
// five times that, so that the test tries fewer points.
func Stride(operations int64) int64 {
	if testing.Short() {
		return 5 * operations
	}
	return operations
}

func (s *Interrupted) begin() error {
	if s.Left.Add(-1) > 0 {
		return nil
	}
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	if s.Left.Load() > 0 {
		// While this operation waited for the lock, a concurrent operation ran the action and reset
		// s.Left.
		return nil
	}
	if s.by == nil {
		return errors.New("killed")
	}
	s.Left.Store(math.MaxInt64)
	s.by()
	return nil
}

func (s *Interrupted) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if err := s.begin(); err != nil {
		return kv.Value{}, err
	}
	return s.MemStore.Read(ctx, group, key, offset, size)
}

func (s *Interrupted) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if err := s.begin(); err != nil {
		return err
	}
	return s.MemStore.Write(ctx, group, key, w)
}
