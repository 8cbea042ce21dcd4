package backup

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// FirstPause is the usual first pause of Retry.
const FirstPause = 50 * time.Millisecond

// Retry repeats something up to nine times, unless its error is permanent. Each pause is
// about twice as long as the one before, up to 10 s, so that a node can restart meanwhile.
func Retry(ctx context.Context, first time.Duration, permanent func(error) bool, try func() error) error {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval, pause.Multiplier, pause.MaxInterval = first, 2, 10*time.Second
	_, err := backoff.Retry(ctx, func() (struct{}, error) {
		err := try()
		if err != nil && (ctx.Err() != nil || permanent(err)) {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(pause), backoff.WithMaxTries(10))
	return err
}
