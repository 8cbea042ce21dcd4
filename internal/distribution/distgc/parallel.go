package distgc

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// maxRequests limits the files that one survey or pass works on at a time.
const maxRequests = 32

// each calls f concurrently for every element, and returns the first error.
func each[T any](ctx context.Context, all []T, f func(ctx context.Context, one T) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(maxRequests)
	for _, one := range all {
		if running.Err() != nil {
			break
		}
		g.Go(func() error { return f(running, one) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
