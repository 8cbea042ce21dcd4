package s3

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// throttlingTimeout is how long the server may throttle every request. It exceeds a minute,
	// because some servers count requests by the minute.
	throttlingTimeout = 90 * time.Second
	// maxThrottlingPause limits the exponential backoff of a throttled request.
	maxThrottlingPause = 16 * time.Second
)

type backOffKey struct{}

// WithBackoff returns a context for bulk work, such as a restore. Its requests slow down when the
// server throttles them, and fail only after 90 seconds in which no such request has succeeded.
// Other requests fail after a few seconds, because a client may be waiting for them.
func WithBackoff(ctx context.Context) context.Context {
	return context.WithValue(ctx, backOffKey{}, true)
}

func isThrottling(r *minio.ErrorResponse) bool {
	return r.StatusCode == http.StatusTooManyRequests || strings.HasPrefix(r.Code, "SlowDown")
}

// backOff calls send, and repeats it as WithBackoff describes.
func (c *client) backOff(ctx context.Context, send func() error) error {
	successes := c.successes.Load()
	lastProgress := time.Now()
	for pause := time.Second; ; pause = min(2*pause, maxThrottlingPause) {
		err := send()
		if err == nil {
			c.countSuccess(ctx)
		}
		failure, ok := errors.AsType[*requestError](err)
		if !ok || !failure.throttled || ctx.Value(backOffKey{}) == nil {
			return err
		}
		if now := c.successes.Load(); now != successes {
			successes = now
			lastProgress = time.Now()
		}
		if time.Since(lastProgress) >= throttlingTimeout {
			return err
		}
		if err := sleep.For(ctx, rand.N(pause)); err != nil {
			return err
		}
	}
}

// countSuccess ignores other work than that of WithBackoff, which could prolong a wait forever.
func (c *client) countSuccess(ctx context.Context) {
	if ctx.Value(backOffKey{}) != nil {
		c.successes.Add(1)
	}
}
