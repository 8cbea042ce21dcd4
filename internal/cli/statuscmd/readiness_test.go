package statuscmd

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// The "health" command, used as a container health check, distinguishes a healthy registry, an
// unhealthy one, and no registry at all.
func TestHealth(t *testing.T) {
	status := http.StatusOK
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			status = http.StatusNotFound
		}
		w.WriteHeader(status)
		_, _ = w.Write([]byte(`{"errors": "group 2 is unreachable"}`))
	})
	for name, start := range map[string]func(http.Handler) *httptest.Server{"http": httptest.NewServer, "https": httptest.NewTLSServer} {
		t.Run(name, func(t *testing.T) {
			server := start(handler)
			defer server.Close()
			_, port, err := net.SplitHostPort(strings.TrimPrefix(server.URL, name+"://"))
			require.NoError(t, err)
			s := servertest.Default(t, t.TempDir())
			s.Config.HTTP.Addr = "127.0.0.1:" + port
			if name == "https" {
				s.Config.HTTP.TLS.Certificate = "cert.pem"
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			status = http.StatusOK
			_, err = askHealth(ctx, s, "/readyz")
			require.NoError(t, err)
			status = http.StatusServiceUnavailable
			_, err = askHealth(ctx, s, "/readyz")
			require.ErrorContains(t, err, "503")
			require.ErrorContains(t, err, "group 2 is unreachable")
			server.Close()
			_, err = askHealth(ctx, s, "/readyz")
			require.ErrorContains(t, err, "no response from 127.0.0.1:"+port)
		})
	}
}

func TestSelfAddress(t *testing.T) {
	for _, c := range []struct{ addr, net, prefix, wantAddress, wantBase string }{
		{":5000", "tcp", "", "127.0.0.1:5000", "http://127.0.0.1:5000"},
		{"0.0.0.0:80", "tcp", "/registry/", "127.0.0.1:80", "http://127.0.0.1:80"},
		{"192.0.2.7:5000", "", "", "192.0.2.7:5000", "http://192.0.2.7:5000"},
		{"/run/registry.sock", "unix", "", "/run/registry.sock", "http://localhost"},
	} {
		s := servertest.Default(t, t.TempDir())
		s.Config.HTTP.Addr, s.Config.HTTP.Net, s.Config.HTTP.Prefix = c.addr, c.net, c.prefix
		_, address, base, err := selfAddress(s)
		require.NoError(t, err)
		require.Equal(t, [2]string{c.wantAddress, c.wantBase}, [2]string{address, base})
	}
}
