package ready

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// RequireClock returns a check that refuses writes while the system time is implausibly early, that
// is, before images.ClockFloor. This happens when a machine without a clock battery has not
// synchronized its clock yet. Records written then would have very old timestamps, so they would
// lose every last-write-wins comparison, and would look old enough for garbage collection.
func RequireClock(now func() time.Time) Check {
	return func(r *http.Request) *api.Problem {
		changes := r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodOptions
		if at := now(); changes && at.Before(images.ClockFloor) {
			return api.Unavailable("changes are refused until the registry's clock is set: it says "+at.UTC().Format(time.RFC3339), nil)
		}
		return nil
	}
}

// LogWrongClock logs a message if this machine's clock is not set, or if it disagrees with the
// clocks of other registries.
func LogWrongClock(ctx context.Context, collector *gc.Collector, log *slog.Logger) {
	now := time.Now()
	if now.Before(images.ClockFloor) {
		log.Error("the clock of this machine is not set: changes are refused until it is", "clock", now.UTC())
		return
	}
	ctx, cancel := context.WithTimeout(ctx, compatibilityTimeout)
	defer cancel()
	if err := collector.CheckClock(ctx); err != nil {
		log.Error("the clock of this machine is behind, or that of another registry was ahead: records from the future cannot be changed; "+
			"see 'A clock was wrong' in the runbooks", "error", err)
	}
}
