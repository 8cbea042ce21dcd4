package ready

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/clockguard"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// RequireClock returns a check that refuses writes while the system time is implausibly early, that
// is, before images.ClockFloor. This happens when a machine without a clock battery has not
// synchronized its clock yet. Records written then would have very old timestamps, so they would
// lose every last-write-wins comparison, and would look old enough for garbage collection.
func RequireClock(now func() time.Time) Check {
	return func(r *http.Request) *api.Problem {
		if at := now(); isChange(r) && at.Before(images.ClockFloor) {
			return api.Unavailable("changes are refused until the registry's clock is set: it says "+at.UTC().Format(time.RFC3339), nil)
		}
		return nil
	}
}

// RequireTrustedClock returns a check that refuses writes while the storage contradicts the clock.
func RequireTrustedClock(guard *clockguard.Guard) Check {
	return func(r *http.Request) *api.Problem {
		if !isChange(r) {
			return nil
		}
		if why := guard.State(r.Context()).WhyRefused(); why != "" {
			return api.Unavailable(why, nil)
		}
		return nil
	}
}

func isChange(r *http.Request) bool {
	return r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodOptions
}

// LogUnsetClock logs an error if this machine's clock is not set.
func LogUnsetClock(log *slog.Logger) {
	if now := time.Now(); now.Before(images.ClockFloor) {
		log.Error("the clock of this machine is not set: changes are refused until it is", "clock", now.UTC())
	}
}
