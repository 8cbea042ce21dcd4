package ready

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/distribution/distribution/v3/health"
	"github.com/distribution/distribution/v3/health/checks"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// healthCheckInterval is the default interval of the checks in the configuration's health section.
const healthCheckInterval = 10 * time.Second

// registerChecks starts the checks in the configuration's health section. They run until ctx is
// done.
func registerChecks(ctx context.Context, c *config.Config, registry *health.Registry, storage func(context.Context) error, log *slog.Logger) {
	uses := make(map[string]int)
	start := func(name string, threshold int, every time.Duration, check func(context.Context) error) {
		uses[name]++
		if uses[name] > 1 { // Register panics if a name is used twice.
			name = fmt.Sprintf("%s (%d)", name, uses[name])
		}
		if every == 0 {
			every = healthCheckInterval
		}
		updater := health.NewThresholdStatusUpdater(threshold)
		registry.Register(name, updater)
		go health.Poll(ctx, updater, health.CheckFunc(func(ctx context.Context) error {
			err := check(ctx)
			if err != nil {
				log.Error("health check failed", "check", name, "error", err)
			}
			return err
		}), every)
	}
	if s := c.Health.StorageDriver; s.Enabled {
		start("storagedriver_"+config.Name, s.Threshold, s.Interval, storage)
	}
	for _, f := range c.Health.File {
		start(f.File, f.Threshold, f.Interval, checks.FileChecker(f.File).Check)
	}
	for _, h := range c.Health.HTTP {
		status := h.StatusCode
		if status == 0 {
			status = 200
		}
		name := publicURL(h.URI)
		check := checks.HTTPChecker(h.URI, status, h.Timeout, h.Headers).Check
		start(name, h.Threshold, h.Interval, func(ctx context.Context) error {
			// The errors of the HTTP check quote the complete URL, which may contain credentials.
			// Replace that URL with name, from which publicURL has removed the credentials.
			err := check(ctx)
			if errors.As(err, new(*url.Error)) {
				return fmt.Errorf("%s: %w", name, httperr.WithoutURL(err))
			} else if err != nil {
				return errors.New(strings.ReplaceAll(err.Error(), h.URI, name))
			}
			return nil
		})
	}
	for _, t := range c.Health.TCP {
		start(t.Addr, t.Threshold, t.Interval, checks.TCPChecker(t.Addr, t.Timeout).Check)
	}
}

// publicURL returns a URL without its credentials and query. The result is used as the name of a
// health check, which unauthenticated clients see when the check fails.
func publicURL(address string) string {
	address, _, _ = strings.Cut(address, "?")
	return config.WithoutLogin(address)
}

// failingChecks returns the sorted names of the failing checks.
func failingChecks(ctx context.Context, checks *health.Registry) []string {
	var names []string
	for name := range checks.CheckStatus(ctx) {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// HealthErrors returns the error of each failing check of the health section, by the check's name.
func (r *Readiness) HealthErrors(ctx context.Context) map[string]string {
	return r.checks.CheckStatus(ctx)
}

// RequireHealthy refuses requests while any check in the configuration's health section fails, so
// that load balancers use another registry.
func (r *Readiness) RequireHealthy(request *http.Request) *api.Problem {
	if names := failingChecks(request.Context(), r.checks); len(names) > 0 {
		return api.Unavailable("a health check is failing", names)
	}
	return nil
}
