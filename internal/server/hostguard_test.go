package server_test

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// ask sends a request with the given Host header, as a browser does in a DNS rebinding attack.
func ask(t *testing.T, r *running, method, path, host string, header ...string) (int, string) {
	t.Helper()
	resp := registrytest.New(t, r.url).With("Host", host).Do(method, path, nil, header...)
	return resp.StatusCode, resp.Text()
}

// A registry on loopback without authentication serves local programs, but refuses requests that
// other websites send through a browser.
func TestUnknownHostsAreRefused(t *testing.T) {
	t.Parallel()
	r := configFile{
		http: "debug: {addr: '127.0.0.1:0'}\nhost: http://named.example.org:8080", elliptics: "embedded: " + t.TempDir() + "\nhosts: [Listed.example.org, other.example.org, '*.team.example.org']",
	}.start(t)
	_, port, err := net.SplitHostPort(r.Addr().String())
	require.NoError(t, err)
	machine, err := os.Hostname()
	require.NoError(t, err)
	for _, host := range []string{
		"localhost", "LOCALHOST:" + port, "127.0.0.1:" + port, "[::1]:" + port, "10.1.2.3", "my.localhost", "localhost.", "registry", "host.docker.internal:" + port,
		"host.containers.internal", machine, "listed.example.org", "OTHER.example.org:443", "named.example.org", "a.team.example.org", "b.a.team.example.org",
	} {
		status, body := ask(t, r, "GET", "/v2/", host)
		require.Equal(t, http.StatusOK, status, "%s: %s", host, body)
	}
	for _, host := range []string{"evil.example.org", "evil.example.org:" + port, "localhost.evil.example.org", "127.0.0.1.evil.example.org", "xlocalhost.org", "evil.example.org.", "team.example.org", "xteam.example.org"} {
		for _, path := range []string{"/v2/", "/v2/_catalog", "/"} {
			status, body := ask(t, r, "GET", path, host)
			require.Equal(t, http.StatusForbidden, status, "%s", host)
			require.Contains(t, body, "DENIED")
			require.Contains(t, body, "storage.elliptics.hosts", "the way out")
		}
	}
	// A page from another origin cannot change anything, even if it is served from this machine.
	for origin, want := range map[string]int{
		"": http.StatusAccepted, "http://localhost:5000": http.StatusAccepted, "http://localhost:3000": http.StatusForbidden,
		"http://203.0.113.9": http.StatusForbidden, "http://evil.example.org": http.StatusForbidden, "null": http.StatusForbidden,
	} {
		status, body := ask(t, r, "POST", "/v2/a/blobs/uploads/", "localhost:5000", "Origin", origin)
		require.Equal(t, want, status, "%s: %s", origin, body)
	}
	status, body := ask(t, r, "POST", "/v2/a/blobs/uploads/", "localhost:5000", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, http.StatusForbidden, status, "%s", body)
}

// Any Host is accepted if the registry requires authentication, or is configured to accept it.
func TestAnyHostWhereThatIsSafe(t *testing.T) {
	t.Parallel()
	users := filetest.Temp(t, "users", "a:$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i\n")
	for name, file := range map[string]configFile{
		"authentication": {more: "\nauth: {htpasswd: {realm: r, path: " + users + "}}"},
		"configured":     {elliptics: "hosts: ['*']"},
		"pages may ask":  {http: "headers: {Access-Control-Allow-Origin: ['*']}", elliptics: "hosts: [evil.example.org]"},
	} {
		t.Run(name, func(t *testing.T) {
			file.elliptics += "\nembedded: " + t.TempDir()
			r := file.start(t)
			status, body := ask(t, r, "POST", "/v2/a/blobs/uploads/", "evil.example.org", "Origin", "http://x.example.org")
			require.NotEqual(t, http.StatusForbidden, status, "%s", body)
		})
	}
}

func TestGuardOfBrowsersBeyondLoopback(t *testing.T) {
	if !porttest.Isolate(t) {
		return
	}
	startWith := func(s *config.Settings) *running {
		r := run(t, s)
		r.url = fmt.Sprint("http://127.0.0.1:", r.Addr().(*net.TCPAddr).Port)
		return r
	}
	load := func(elliptics, more string) *config.Settings {
		return configFile{http: "addr: '0.0.0.0:0'", elliptics: elliptics + "\nembedded: " + t.TempDir(), more: more}.load(t)
	}
	start := func(elliptics, more string) *running { return startWith(load(elliptics, more)) }
	requireRefusal(t, configFile{http: "addr: '0.0.0.0:0'"}, "listens only on loopback")
	t.Setenv("REGISTRY_AUTH", "none")
	const foreign, upload = "evil.example.org", "/v2/a/blobs/uploads/"
	guarded := start("hosts: [listed.example.org]", "")
	for _, c := range []struct {
		host, header, value string
		want                int
	}{
		{foreign, "User-Agent", "docker/28.2.2", http.StatusAccepted},
		{foreign, "User-Agent", "Mozilla/5.0", http.StatusForbidden},
		{foreign, "Origin", "http://" + foreign, http.StatusForbidden},
		{foreign, "Sec-Fetch-Site", "same-origin", http.StatusForbidden},
		{"localhost:5001", "Origin", "http://" + foreign, http.StatusForbidden},
		{"localhost:5001", "Origin", "http://localhost:5001", http.StatusAccepted},
		{"listed.example.org", "User-Agent", "Mozilla/5.0", http.StatusAccepted},
	} {
		status, body := ask(t, guarded, "POST", upload, c.host, c.header, c.value)
		require.Equal(t, c.want, status, "%v: %s", c, body)
	}

	withLogins := start("", "\nauth: {htpasswd: {realm: r, path: "+filetest.Temp(t, "users", "")+"}}")
	compat := load("", "")
	compat.DistributionRoot = t.TempDir()
	for r, want := range map[*running]int{
		start("hosts: ['*']", ""): http.StatusAccepted, withLogins: http.StatusUnauthorized, startWith(compat): http.StatusAccepted,
	} {
		status, body := ask(t, r, "POST", upload, foreign, "User-Agent", "Mozilla/5.0")
		require.Equal(t, want, status, body)
	}
}

// logged starts and stops a registry, and returns its log.
func logged(t *testing.T, s *config.Settings) string {
	t.Helper()
	var log logtest.Buffer
	servertest.Run(t, servertest.New(t, s, slog.New(slog.NewTextHandler(&log, nil)))).Stop()
	return log.String()
}

func TestOpenReplacementOfDistributionIsLogged(t *testing.T) {
	if !porttest.Isolate(t) {
		return
	}
	const warning = "NO AUTHENTICATION"
	load := func(http, more string) *config.Settings {
		s := configFile{http: http, more: more}.load(t)
		s.DistributionRoot = t.TempDir()
		return s
	}
	log := logged(t, load("addr: '0.0.0.0:0'", ""))
	require.Equal(t, 1, strings.Count(log, warning), "%s", log)
	require.Contains(t, log, "pull, push, and delete")
	require.Contains(t, logged(t, load("addr: '0.0.0.0:0'", "\nproxy: {remoteurl: 'http://127.0.0.1:1'}")), "can pull everything")
	require.NotContains(t, logged(t, load("", "")), warning)
	require.NotContains(t, logged(t, load("addr: '0.0.0.0:0'", "\nauth: none")), warning)
	users := filetest.Temp(t, "users", "")
	require.NotContains(t, logged(t, load("addr: '0.0.0.0:0'", "\nauth: {htpasswd: {realm: r, path: "+users+"}}")), warning)
}
