package clitest

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Upstream starts an upstream registry and fills it by calling the given function.
func Upstream(t *testing.T, push func(p *Pusher)) (address string) {
	s := imagestest.NewStore(t, kvtest.NewMem(1), images.Options{})
	push(&Pusher{t, s})
	server := httptest.NewServer(api.New(s, api.Options{Secret: bytes.Repeat([]byte("secret"), 10)}))
	t.Cleanup(server.Close)
	return server.URL
}

// Mirror runs a subcommand of "mirror" through the URL, with the token of a user.
func (s *RunningSite) Mirror(user, command string, args ...string) Result {
	s.T.Helper()
	return Run(s.T, append([]string{"mirror", command, s.Base, "--token-file", filepath.Join(s.Dir, user)}, args...)...)
}

// OlderRegistry returns the URL of a registry that lacks every page.
func OlderRegistry(t *testing.T) string {
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"error": "There is no such page.", "code": "unknown_route"}`, http.StatusNotFound)
	}))
	t.Cleanup(older.Close)
	return older.URL
}
