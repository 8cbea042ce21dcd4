package groups

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// limiter bounds the parallel requests to one group, with one limit for chunk requests and a second
// limit for all other requests. Each group has its own limiter, so that an unresponsive group does
// not delay the others.
type limiter struct {
	content, small           *semaphore.Weighted
	contentLimit, smallLimit int
}

func newLimiter(opt Options) *limiter {
	return &limiter{
		content:      semaphore.NewWeighted(int64(opt.ContentRequests)),
		small:        semaphore.NewWeighted(int64(opt.OtherRequests)),
		contentLimit: opt.ContentRequests,
		smallLimit:   opt.OtherRequests,
	}
}

// limiterTimeout is how long a request waits for a free slot in a limiter. No request holds a slot
// forever, because each request has a timeout of its own.
const limiterTimeout = time.Minute

// acquire waits for a free slot. If err is nil, the caller must call release.
func (t *limiter) acquire(ctx context.Context, group uint32, key string) (release func(), err error) {
	slots := t.small
	limit := t.smallLimit
	name := "nonblockingiothreadnum"
	if format.IsChunk(key) {
		slots = t.content
		limit = t.contentLimit
		name = "iothreadnum"
	}
	if !slots.TryAcquire(1) {
		wait, cancel := context.WithTimeoutCause(ctx, limiterTimeout, fmt.Errorf(
			"%w: %d requests to group %d are in flight, which is the limit set by storage.elliptics.%s", elliptics.ErrTimeout, limit, group, name))
		defer cancel()
		if slots.Acquire(wait, 1) != nil {
			return nil, context.Cause(wait)
		}
	}
	return func() { slots.Release(1) }, nil
}
