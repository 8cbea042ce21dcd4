package transfer

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// FirstPause is the default initial backoff for Retry.
const FirstPause = 50 * time.Millisecond

// Retry calls try up to ten times, until it succeeds or fails with a permanent error. The backoff
// grows exponentially up to 10 s, which gives a storage node time to restart.
func Retry(ctx context.Context, firstBackoff time.Duration, isPermanent func(error) bool, try func() error) error {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = firstBackoff
	pause.Multiplier = 2
	pause.MaxInterval = 10 * time.Second
	_, err := backoff.Retry(ctx, func() (struct{}, error) {
		err := try()
		if err != nil && (ctx.Err() != nil || isPermanent(err)) {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(pause), backoff.WithMaxTries(10))
	return err
}
