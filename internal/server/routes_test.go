package server_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// routeRequests has at least one request for each route, under http.prefix where that applies. Some
// entries include a header.
var routeRequests = []string{
	"GET /", "GET / Accept: text/html", "POST /", "GET /other", "GET //", "GET /v2/",
	"GET PREFIX", "GET PREFIX/ Accept: text/html", "POST PREFIX/ Accept: text/html", "GET PREFIX/ui", "GET PREFIX/ui Accept: text/html",
	"GET PREFIX/ui/", "GET PREFIX/ui/ Accept: text/html", "GET PREFIX/ui//cluster", "GET PREFIX/ui/missing", "POST PREFIX/ui/delete", "GET PREFIX/ui/assets/style.css",
	"GET PREFIX/v2", "GET PREFIX/v2/", "OPTIONS PREFIX/v2/", "POST PREFIX/v2/", "GET PREFIX/v2/_catalog", "GET PREFIX/v2/_catalog/", "GET PREFIX/v2/missing",
	"GET PREFIX/v2/app/tags/list", "GET PREFIX/v2/app//tags/list", "GET PREFIX/v2/../v2/app/tags/list", "GET PREFIX/v2/app%2Ftags%2Flist", "GET PREFIX/v2/{app}/tags/list",
	"GET PREFIX/v2/app/manifests/1", "HEAD PREFIX/v2/app/manifests/1", "PUT PREFIX/v2/app/manifests/1", "DELETE PREFIX/v2/app/manifests/2",
	"POST PREFIX/v2/app/blobs/uploads/", "POST PREFIX/v2/app/blobs/uploads",
	"GET PREFIX/v2/token", "GET PREFIX/v2/token?service=x&scope=repository:app:pull", "GET PREFIX/v2/token/",
	"GET PREFIX/login", "GET PREFIX/login/with/company", "POST PREFIX/login/exchange", "GET PREFIX/login/missing", "GET PREFIX/loginx",
	"GET PREFIX/docker.io/v2", "GET PREFIX/docker.io/v2/", "HEAD PREFIX/docker.io/v2/", "POST PREFIX/docker.io/v2/", "GET PREFIX/docker.io/v2x", "GET PREFIX/docker.io/v2/app//tags/list",
	"GET PREFIX/docker.io/v2/APP/manifests/1", "GET PREFIX/docker.io/",
	"GET /livez", "HEAD /livez", "POST /livez", "GET /startupz", "GET /readyz", "GET /readyz/", "GET /metrics", "GET /debug/health",
}

// answer sends one of routeRequests and summarizes the response: its status, the headers that
// clients use, and any errors.
func answer(t *testing.T, r *running, prefix, host, line string) string {
	t.Helper()
	method, rest, _ := strings.Cut(line, " ")
	path, header, _ := strings.Cut(rest, " ")
	path = strings.Replace(path, "PREFIX", prefix, 1)
	key, value, _ := strings.Cut(header, ": ")
	resp := registrytest.New(t, "").Via(withoutRedirects).Do(method, r.url+path, nil, key, value, "Host", host)
	require.NotEmpty(t, resp.Header.Get("X-Request-Id"), line)
	var b strings.Builder
	fmt.Fprint(&b, resp.StatusCode)
	for _, key := range []string{
		"Allow", "Cache-Control", "Content-Type", "Docker-Distribution-API-Version", "Location", "Retry-After", "Vary", "Www-Authenticate", "X-Content-Type-Options", "X-Team",
	} {
		if values := resp.Header.Values(key); len(values) > 0 {
			fmt.Fprintf(&b, " %s=%q", key, strings.Join(values, "|"))
		}
	}
	if text := resp.Text(); strings.HasPrefix(text, `{"errors"`) || strings.HasPrefix(text, `{"status"`) {
		b.WriteString(" " + strings.TrimSpace(text))
	}
	address := strings.TrimPrefix(r.url, "http://")
	return variable.ReplaceAllString(strings.ReplaceAll(b.String(), address, "ADDRESS"), "$1…")
}

// variable matches the parts of a response that differ between runs.
var variable = regexp.MustCompile(`(uploads/|_state=|state=|nonce=|code_challenge=|127\.0\.0\.1(?::|%3A))[^&" ]+`)

// answers collects the responses to all requests in several states, and groups identical responses.
type answers map[string][]string

func (a answers) add(state string, ask func(line string) string) {
	for _, line := range routeRequests {
		text := ask(line)
		i := slices.IndexFunc(a[line], func(s string) bool { return strings.HasSuffix(s, ": "+text) })
		if i < 0 {
			a[line] = append(a[line], state+": "+text)
			continue
		}
		a[line][i] = strings.TrimSuffix(a[line][i], ": "+text) + ", " + state + ": " + text
	}
}

// require compares the responses with a golden file.
func (a answers) require(t *testing.T, name string) {
	t.Helper()
	var b strings.Builder
	for _, line := range routeRequests {
		fmt.Fprintf(&b, "%s\n\t%s\n", line, strings.Join(a[line], "\n\t"))
	}
	goldentest.Check(t, filepath.Join("testdata", name), b.String())
}

// writeAsDistribution stores a file as Distribution's driver does.
func writeAsDistribution(t *testing.T, s *config.Settings, path string) {
	t.Helper()
	st, closeStorage := servertest.OpenStorage(t, s.Storage)
	defer closeStorage()
	require.NoError(t, driverfs.New(st.Store()).Put(t.Context(), path, []byte("content")))
}

// Each route's response in each state of the registry and its storage matches the golden file.
func TestRoutes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const prefix = "/registry"
	c := ellipticstest.Start(t)
	load := func(c *ellipticstest.Cluster, more string) *config.Settings {
		return configFile{http: "prefix: /registry/\nheaders: {X-Team: [one]}", elliptics: onCluster(c), more: more}.load(t)
	}
	const mirrored = "mirror: {registries: [{name: docker.io, url: 'http://127.0.0.1:1'}]}"
	failing := filepath.Join(t.TempDir(), "failing")
	r := run(t, load(c, mirrored+"\nhealth: {file: [{file: "+failing+", interval: 10ms}]}"))
	pushImage(t, r.url+prefix, "", "app", "1")
	becomes := func(r *running, status int) {
		t.Helper()
		awaitResponse(t, r.url+prefix+"/v2/", status, "", fmt.Sprint("/v2/ does not become ", status))
	}
	list := answers{}
	in := func(state string, r *running) {
		list.add(state, func(line string) string { return strings.ReplaceAll(answer(t, r, prefix, "", line), failing, "FILE") })
	}
	in("serving", r)
	list.add("unknown host", func(line string) string { return answer(t, r, prefix, "other.example.org", line) })
	full := c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrNoSpace})
	// The registry learns that the storage is full from a failed write. None of routeRequests
	// writes, and a background task may do so at any time, so cause the failure now.
	anonymous(t).Expect(http.StatusServiceUnavailable, "POST", r.url+prefix+"/v2/app/blobs/uploads/?digest="+digestOf([]byte("hello")), []byte("hello"))
	in("full", r)
	full.Stop()
	pushBlob(t, r.url+prefix, random(1000))
	awaitResponse(t, r.url+"/readyz", http.StatusOK, `{"status":"ok"`, "the storage is still reported as full")
	filetest.Write(t, failing, "")
	becomes(r, http.StatusServiceUnavailable)
	in("unhealthy", r)

	s := load(c, mirrored)
	s.Config.Storage.Maintenance.ReadOnly.Enabled = true
	in("read-only", run(t, s))

	// The storage is unreachable at startup, and then turns out to be in Distribution's layout.
	other := ellipticstest.Start(t)
	s = load(other, mirrored+"\nauth: none") // Otherwise, every route waits for the marker.
	writeAsDistribution(t, s, "/docker/registry/v2/repositories/app/_manifests/tags/v1/current/link")
	other.Stop(0)
	r = run(t, s)
	in("unavailable", r)
	other.Restart(0)
	becomes(r, http.StatusServiceUnavailable)
	awaitResponse(t, r.url+"/readyz", http.StatusOK, "", "/readyz does not become 200")
	in("incompatible", r)
	list.require(t, "routes.txt")
}

// Configured paths may contain any characters, and may collide with other routes.
func TestRoutesFromTheConfiguration(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	for _, prefix := range []string{"/livez", "/ui/", "/a//{b}/", "/a b/{$}"} {
		r := configFile{http: "prefix: '" + prefix + "'", elliptics: onCluster(c)}.start(t)
		anonymous(t).Expect(http.StatusOK, "GET", r.url+strings.TrimSuffix(prefix, "/")+"/v2/", nil)
		b := anonymous(t).Expect(http.StatusOK, "GET", r.url+"/livez", nil).Content
		require.Contains(t, string(b), "ok")
	}
	for _, path := range []string{"/numbers/", "/", "/{a}"} {
		debug := porttest.Address(t)
		configFile{http: "debug: {addr: " + debug + ", prometheus: {enabled: true, path: '" + path + "'}}", elliptics: onCluster(c)}.start(t)
		b := anonymous(t).Expect(http.StatusOK, "GET", "http://"+debug+path, nil).Content
		require.Contains(t, string(b), "go_goroutines", path)
	}
	for _, path := range []string{"/livez", "/debug/vars"} {
		s := configFile{http: "debug: {addr: '127.0.0.1:0', prometheus: {enabled: true, path: " + path + "}}", elliptics: onCluster(c)}.load(t)
		_, err := server.New(t.Context(), s, log)
		require.ErrorContains(t, err, "http.debug.prometheus.path: "+path)
	}
}

// The login routes exist if authentication is configured.
func TestRoutesForLogins(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	ca := filetest.Temp(t, "ca.pem", issuer.PEM)
	address := porttest.Address(t)
	r := configFile{
		http: "addr: " + address + "\nhost: http://" + address + "\nheaders: {X-Team: [one]}", elliptics: oneGroup(t),
		more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true}]
policy: {access: [{name: all, repositories: [app], pull: [anonymous], push: [alice]}]}`, passwords(t, "alice"), issuer.URL, ca),
	}.start(t)
	pushImage(t, r.url, "alice", "app", "1")
	list := answers{}
	list.add("logins", func(line string) string { return answer(t, r, "", "", line) })
	list.require(t, "routes-logins.txt")
}

// A registry that is shutting down reports this, and lets running requests finish.
func TestRequestsEndDuringAStop(t *testing.T) {
	t.Parallel()
	debug := porttest.Address(t)
	r := configFile{http: "draintimeout: 1m\ndebug: {addr: " + debug + "}", elliptics: oneGroup(t)}.start(t)
	feed, response := startPatch(t, startUpload(t, r.url)) //nolint:bodyclose // startPatch closes the body.
	_, err := feed.Write([]byte("he"))
	require.NoError(t, err)
	r.Interrupt()
	awaitResponse(t, "http://"+debug+"/readyz", http.StatusServiceUnavailable, "the registry is stopping", "/readyz does not say that the registry stops")
	requireSoon(t, func() bool { // The listener is closed after /readyz has changed.
		_, err := anonymous(t).Try("GET", r.url+"/v2/", nil)
		return err != nil
	}, "new requests are still served")
	_, err = feed.Write([]byte("llo"))
	require.NoError(t, err)
	require.NoError(t, feed.Close())
	patched := <-response
	require.NotNil(t, patched)
	require.Equal(t, http.StatusAccepted, patched.StatusCode)
}
