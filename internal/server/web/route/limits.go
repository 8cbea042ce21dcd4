package route

import (
	"context"
	"net/http"

	"golang.org/x/sync/semaphore"
)

// ErrBusy is the response if a request times out while it waits for a semaphore.
var ErrBusy = NewProblem(http.StatusServiceUnavailable, "The registry is busy reading other images. Try again in a moment.")

// WithSemaphore calls read while holding the given weight of the semaphore s, which limits
// concurrent reads. It returns ErrBusy if ctx ends before the semaphore is acquired.
func WithSemaphore[T any](ctx context.Context, s *semaphore.Weighted, weight int64, read func() (T, error)) (result T, err error) {
	if s.Acquire(ctx, weight) != nil {
		return result, ErrBusy
	}
	defer s.Release(weight)
	return read()
}

// Limited wraps a page's handler so that the number of concurrent requests for the page is limited.
func Limited(s *semaphore.Weighted, serve func(*Request) (*Page, error)) func(*Request) (*Page, error) {
	return func(r *Request) (*Page, error) {
		return WithSemaphore(r.Context(), s, 1, func() (*Page, error) { return serve(r) })
	}
}
