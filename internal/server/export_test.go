package server

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

// Tests require that a shutdown delivers all events, even on a busy machine.
func init() { webhook.FlushTimeout = time.Minute }

// SetFlushTimeout overrides, until the test ends, how long a shutdown spends sending queued events.
func SetFlushTimeout(t *testing.T, d time.Duration) {
	before := webhook.FlushTimeout
	t.Cleanup(func() { webhook.FlushTimeout = before })
	webhook.FlushTimeout = d
}

// Handler returns the handler that Run serves requests with.
func (s *Server) Handler() http.Handler { return s.handler }

// SetHandler replaces the handler. It must be called before Run.
func (s *Server) SetHandler(h http.Handler) { s.handler = h }

// SetDefaultAccessLog sends the access log to log if the configuration disables it.
func (s *Server) SetDefaultAccessLog(log *slog.Logger) {
	if s.logs.AccessLog == nil {
		s.logs.AccessLog = observe.AccessLog{Log: log}
	}
}

// WithoutGracePeriods makes a registry report its problems at once. It must be called before Run.
// Requests to a followed registry or a bucket always take a while, so their periods remain.
func WithoutGracePeriods(s *Server) {
	former := s.monitor.Grace
	s.monitor.Grace = status.GracePeriods{Source: former.Source, Backup: former.Backup, Webhook: former.Webhook}
}

// WithoutWebhookLag makes a registry report every event that waits.
func WithoutWebhookLag(s *Server) { s.monitor.Grace.Webhook = 0 }

// WithoutPatience makes a registry suspect a followed registry or a bucket after two seconds.
func WithoutPatience(s *Server) {
	s.monitor.Grace.Source = 2 * time.Second
	s.monitor.Grace.Backup = 2 * time.Second
}

// WithFailureLimits returns a function that sets when failed requests and logged errors become
// problems, and when they end. The function must be called before Run.
func WithFailureLimits(limits failure.Limits) func(*Server) {
	return func(s *Server) { s.traffic.SetLimitsInTests(limits) }
}

// HasSeenPull reports whether the registry has recorded a user's pull from a repository. It does so
// only after the client has received the response.
func (s *Server) HasSeenPull(user, repository string) bool {
	pull := &observe.Exchange{User: user, Repository: repository, Route: "manifest", Request: &http.Request{Method: http.MethodGet}}
	return s.traffic.HasSeenInTests(pull)
}

// WithoutDirectChecks leaves only the recent failures in the status. It must be called before Run.
func WithoutDirectChecks(s *Server) { s.monitor.SkipDirectChecksInTests() }

// WithoutRecentFailures leaves only the direct checks in the status.
func WithoutRecentFailures(s *Server) {
	s.traffic.Failures.Requests.SetLimits(failure.Limits{})
	s.traffic.Failures.Quotas.SetLimits(failure.Limits{})
	s.traffic.Failures.Logged.SetLimits(failure.Limits{})
}

// FailedAttempts is how many abandoned uploads are a problem.
const FailedAttempts = traffic.FailedAttempts
