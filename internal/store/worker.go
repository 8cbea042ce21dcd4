package store

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// LargeRead is the size in bytes above which a worker needs a slot for a record or its content.
	LargeRead = 128 << 10
	// LargeSlots is small, because a manifest of 4 MiB can decode into ten times its size.
	LargeSlots = 2
)

type workerKey struct{}

// worker is the state of a context from AsWorker.
type worker struct {
	mu     ctxlock.Mutex
	slots  *semaphore.Weighted // the semaphore whose slot the worker holds, or nil
	isDone bool
}

// AsWorker limits the memory of a batch whose items are processed concurrently. Call it for each
// item, and call release when the item's manifests are no longer needed.
//
// Small reads with the returned context never wait. The first read of more than 128 KiB waits for
// one of a few slots that all batches share, and the worker keeps that slot until release. Nested
// calls share the outer worker's slot.
func AsWorker(ctx context.Context) (_ context.Context, release func()) {
	if workerOf(ctx) != nil {
		return ctx, func() {}
	}
	w := &worker{mu: ctxlock.New()}
	return context.WithValue(ctx, workerKey{}, w), w.release
}

// WithoutWorker returns a context whose reads never wait for a slot. Use it under a lock that
// workers take, because the holders of all slots could be waiting for that lock.
func WithoutWorker(ctx context.Context) context.Context {
	return context.WithValue(ctx, workerKey{}, nil)
}

func workerOf(ctx context.Context) *worker {
	w, _ := ctx.Value(workerKey{}).(*worker)
	return w
}

func (w *worker) acquire(ctx context.Context, slots *semaphore.Weighted) error {
	if err := w.mu.LockContext(ctx); err != nil {
		return err
	}
	defer w.mu.Unlock()
	if w.slots != nil || w.isDone {
		return nil
	}
	if slots.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	w.slots = slots
	return nil
}

func (w *worker) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.slots != nil {
		w.slots.Release(1)
	}
	w.slots = nil
	w.isDone = true
}

// Admit waits until a worker may load size bytes, or until ctx ends. Other callers never wait.
func (s *Records) Admit(ctx context.Context, size int64) error {
	if size <= LargeRead || workerOf(ctx) == nil {
		return nil
	}
	return workerOf(ctx).acquire(ctx, s.slots)
}

// read makes a worker wait for a slot before it loads a large record.
func (s *Records) read(ctx context.Context, name string) (*format.Record, error) {
	if w := workerOf(ctx); w != nil {
		rec, isSmall, err := s.groups.ReadSmallRecord(ctx, name, LargeRead)
		if err != nil {
			return rec, err
		}
		if isSmall {
			return rec, nil
		}
		if err := w.acquire(ctx, s.slots); err != nil {
			return nil, err
		}
	}
	return s.groups.ReadRecord(ctx, name)
}
