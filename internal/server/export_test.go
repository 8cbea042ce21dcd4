package server

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/mirror"
)

// Tests require that a shutdown delivers all events, even on a busy machine.
func init() { flushTimeout = time.Minute }

// SetFlushTimeout overrides, until the test ends, how long a shutdown spends
// sending queued events.
func SetFlushTimeout(t *testing.T, d time.Duration) {
	before := flushTimeout
	t.Cleanup(func() { flushTimeout = before })
	flushTimeout = d
}

// HelperLogin asks a credential helper for the credentials of the registry at
// address.
func HelperLogin(ctx context.Context, command, address string) (user, password string, err error) {
	return newCredentialHelper(command, mirror.LoginNames(address), nil).get(ctx, false)
}

// IsMirrored reports whether a cache may remove images of a repository.
func IsMirrored(c *config.Config, repository string) bool { return cacheOptions(c).Has(repository) }

// Handler returns the handler that Run serves requests with.
func (s *Server) Handler() http.Handler { return s.handler }

// SetHandler replaces the handler. It must be called before Run.
func (s *Server) SetHandler(h http.Handler) { s.handler = h }
