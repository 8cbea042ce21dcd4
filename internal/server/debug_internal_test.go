package server

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestProfilesAreServedOnlyToLoopback(t *testing.T) {
	settings, err := config.Default(t.TempDir())
	require.NoError(t, err)
	settings.Config.HTTP.Debug.Addr = "127.0.0.1:0"
	s := &Server{settings: settings, config: settings.Config, log: slog.New(slog.DiscardHandler)}
	debug, err := s.newDebugServer()
	require.NoError(t, err)
	defer debug.close()
	status := func(client, path string) int {
		r := httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil)
		r.RemoteAddr = client
		w := httptest.NewRecorder()
		debug.http.Handler.ServeHTTP(w, r)
		return w.Code
	}

	for _, client := range []string{"127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"} {
		require.Equal(t, http.StatusOK, status(client, "/debug/pprof/cmdline"), client)
	}
	for _, client := range []string{"192.0.2.1:1", "[2001:db8::1]:1", ""} {
		for _, profile := range []string{"", "heap", "cmdline", "profile", "symbol", "trace"} {
			require.Equal(t, http.StatusForbidden, status(client, "/debug/pprof/"+profile), "%s for %q", profile, client)
		}
	}
	require.Equal(t, http.StatusOK, status("192.0.2.1:1", "/debug/vars"))
}
