package ready

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// compatibilityTimeout limits how long a request waits for the compatibility check.
const compatibilityTimeout = 10 * time.Second

// IsIncompatible reports whether err means that this registry must not serve the stored images.
// There are two such cases. The images may need a conversion from an older format. Or their origin
// may not match the configuration, as when a pull-through cache finds images that were pushed or
// that came from a different upstream registry.
func IsIncompatible(err error) bool {
	return errors.Is(err, upgrade.ErrNeeded) || errors.Is(err, images.ErrOrigin)
}

// CompatibilityCheck checks whether this registry may serve the images in the storage. Every
// request runs the check until it has succeeded once. Requests that arrive while the check is
// running share its result.
type CompatibilityCheck struct {
	run   func(context.Context) error
	known atomic.Bool
	lock  *semaphore.Weighted // guards the fields below
	ended time.Time           // when the last check finished
	err   error
}

// NewCompatibilityCheck returns a check that calls test.
func NewCompatibilityCheck(test func(context.Context) error) *CompatibilityCheck {
	return &CompatibilityCheck{run: test, lock: semaphore.NewWeighted(1)}
}

// Run returns nil at once if the test has ever succeeded.
func (c *CompatibilityCheck) Run(ctx context.Context) error {
	if c.known.Load() {
		return nil
	}
	began := time.Now()
	if c.lock.Acquire(ctx, 1) != nil {
		return ctx.Err()
	}
	defer c.lock.Release(1)
	if c.known.Load() || c.ended.After(began) { // A concurrent request has just run the check.
		return c.err
	}
	// Detach from the request's context, so that the check continues for other waiting requests if
	// this client disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), compatibilityTimeout)
	defer cancel()
	c.err = c.run(ctx)
	c.ended = time.Now()
	c.known.Store(c.err == nil)
	return c.err
}

// RequireCompatible returns a check that refuses requests if this registry must not serve the
// stored images (see IsIncompatible). The server normally finds that out during startup. This check
// covers the case that the storage was unavailable then.
func RequireCompatible(run func(context.Context) error, log *slog.Logger) Check {
	c := NewCompatibilityCheck(run)
	return func(r *http.Request) *api.Problem {
		if err := c.Run(r.Context()); IsIncompatible(err) {
			log.Error(err.Error())
			return api.Unavailable("incompatible storage: see the log of the registry", nil)
		}
		// Let the request through after any other error. If the storage is unavailable, the API
		// handler reports that itself.
		return nil
	}
}
