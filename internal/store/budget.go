package store

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// ErrBusy is returned when a writer times out waiting for buffer memory that other writers are
// using.
var ErrBusy = errors.New("all upload buffers are in use")

// budget limits the total buffer memory of a set of streams. A store has one budget for its
// Readers, and another for its ContentWriters.
type budget struct {
	limit   int64
	sem     *semaphore.Weighted
	used    atomic.Int64 // bytes in use
	streams atomic.Int64 // number of open Readers or ContentWriters that share the budget
}

func newBudget(limit int64) *budget {
	return &budget{limit: limit, sem: semaphore.NewWeighted(limit)}
}

func (b *budget) open()  { b.streams.Add(1) }
func (b *budget) close() { b.streams.Add(-1) }

// share returns the memory limit divided by the number of open streams, which is one stream's fair
// share in bytes.
func (b *budget) share() int64 { return b.limit / max(1, b.streams.Load()) }

// try acquires n bytes without blocking. It returns false if fewer than n bytes are free, or if
// another stream is waiting for memory.
func (b *budget) try(n int64) bool {
	if !b.sem.TryAcquire(n) {
		return false
	}
	b.used.Add(n)
	return true
}

func (b *budget) release(n int64) {
	if n > 0 {
		b.used.Add(-n)
		b.sem.Release(n)
	}
}

// wait acquires n bytes, in FIFO order with other waiters. It returns false after the timeout d,
// and an error if ctx ends.
func (b *budget) wait(ctx context.Context, n int64, d time.Duration) (bool, error) {
	within, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if b.sem.Acquire(within, n) == nil {
		b.used.Add(n)
		return true, nil
	}
	if ctx.Err() != nil {
		return false, fmt.Errorf("%w: %w", ErrBusy, context.Cause(ctx))
	}
	return false, nil
}
