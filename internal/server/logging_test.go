package server_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// output collects the process's log or standard output.
type output struct{ logtest.Buffer }

// capture collects the log and standard output until the end of the test.
func capture(t *testing.T) (log, stdout *output) {
	t.Helper()
	log, stdout = new(output), new(output)
	logrus.SetOutput(log)
	r, w, err := os.Pipe()
	require.NoError(t, err)
	old := os.Stdout
	os.Stdout = w
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		_, _ = io.Copy(stdout, r)
		r.Close()
	}()
	t.Cleanup(func() {
		os.Stdout = old
		w.Close()
		<-copied
		logrus.SetOutput(io.Discard)
	})
	return log, stdout
}

// No secret appears in the logs at any level: not the upload secret, the signed upload state, or
// any password.
func TestSecretsAreNotLogged(t *testing.T) {
	log, stdout := capture(t)
	c := ellipticstest.Start(t)
	r := configFile{
		http:      "secret: s3cr3t-of-uploads",
		elliptics: onCluster(c),
		more:      "log: {level: debug}\nredis: {addrs: ['127.0.0.1:1'], password: s3cr3t-of-redis}",
	}.start(t)
	location := startUpload(t, r.url)
	_, state, found := strings.Cut(location, "_state=")
	require.True(t, found)
	anonymous(t).Do("PATCH", location, []byte("hello"))
	anonymous(t).Do("PUT", location+"&digest=sha256:bad", nil)
	anonymous(t).Do("GET", r.url+"/v2/hello/tags/list", nil, "Authorization", "Basic YWxpY2U6czNjcjN0LW9mLWFsaWNl", "User-Agent", "alices") // alice:s3cr3t-of-alice
	c.Stop(0)
	anonymous(t).Do("GET", r.url+"/v2/hello/tags/list", nil)
	requireSoon(t, func() bool { return strings.Contains(stdout.String(), "alices") }, "no access log")
	r.stop()

	require.Contains(t, log.String(), "storage is unavailable")
	for name, text := range map[string]string{"log": log.String(), "access log": stdout.String()} {
		require.NotContains(t, text, "s3cr3t", name)
		require.NotContains(t, text, "YWxpY2U6", name)
		require.NotContains(t, text, state[:20], name)
		require.NotContains(t, text, "_state", name)
	}
}

// requests waits for n lines of the JSON access log and returns them. A line may be written after
// its response, so call this before the next request if the order matters.
func (o *output) requests(t *testing.T, n int) (list []map[string]any) {
	t.Helper()
	requireSoon(t, func() bool { return strings.Count(o.String(), "\n") >= n }, "lines are missing")
	for line := range strings.Lines(o.String()) {
		list = append(list, registrytest.Decode[map[string]any](t, line))
	}
	require.Len(t, list, n, "one line for one request")
	return list
}

// Each request is logged as one line in the configured format, at any log level. Successful health
// checks are not logged.
func TestAccessLog(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{
		http:      "trustedproxies: [127.0.0.1, 10.0.0.0/8]",
		elliptics: oneGroup(t), more: "log: {level: error, formatter: json, fields: {service: images}}",
	}.start(t)
	anonymous(t).Do("GET", r.url+"/readyz", nil)
	resp := anonymous(t).Do("GET", r.url+"/v2/hello/tags/list?n=5&ns=docker.io", nil, "User-Agent", "a \"client\" of mine",
		"X-Forwarded-For", "1.1.1.1, 203.0.113.9, 10.1.2.3", "X-Request-Id", "of-the-proxy")
	require.Equal(t, http.StatusNotFound, resp.StatusCode)
	require.Equal(t, "of-the-proxy", resp.Header.Get("X-Request-Id"))
	stdout.requests(t, 1)
	resp = anonymous(t).Do("POST", r.url+"/v2/hello/blobs/uploads/", nil)
	stdout.requests(t, 2)
	anonymous(t).Do("PATCH", resp.Header.Get("Location"), []byte("hello"))

	lines := stdout.requests(t, 3)
	for _, line := range lines {
		require.NotEmpty(t, line["time"])
		require.Greater(t, line["seconds"], 0.0)
		require.Equal(t, "images", line["service"])
	}
	size := lines[0]["out"]
	require.Greater(t, size, 20.0)
	for _, key := range []string{"time", "seconds", "service", "out"} {
		delete(lines[0], key)
	}
	require.Equal(t, map[string]any{
		"level": "info", "msg": "request", "id": "of-the-proxy", "client": "203.0.113.9", "user": "", "method": "GET", "path": "/v2/hello/tags/list",
		"protocol": "HTTP/1.1", "status": 404.0, "in": 0.0, "agent": "a \"client\" of mine", "ns": "docker.io",
	}, lines[0])
	require.NotContains(t, lines[1], "ns")
	require.Equal(t, 5.0, lines[2]["in"], "the bytes received in an upload")
	require.Equal(t, "127.0.0.1", lines[2]["client"])
	require.NotEqual(t, lines[1]["id"], lines[2]["id"])
}

// A tag can move, so only the digest says which image a client has received.
func TestAccessLogNamesTheDigestOfATag(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {formatter: json}"}.start(t)
	d := pushImage(t, r.url, "", "app", "1")
	stdout.requests(t, 3)
	anonymous(t).Do("GET", r.url+"/v2/app/manifests/1", nil)
	require.Equal(t, d, stdout.requests(t, 4)[3]["digest"])
	anonymous(t).Do("GET", r.url+"/v2/app/manifests/2", nil)
	require.NotContains(t, stdout.requests(t, 5)[4], "digest")
}

// Addresses and request IDs in headers are logged only if they come from a trusted proxy.
func TestAccessLogTrustsOnlyProxies(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {formatter: json}"}.start(t)
	resp := anonymous(t).Do("GET", r.url+"/v2/", nil, "X-Forwarded-For", "203.0.113.9", "X-Request-Id", "of-the-client")
	line := stdout.requests(t, 1)[0]
	require.Equal(t, "127.0.0.1", line["client"])
	require.NotEqual(t, "of-the-client", line["id"])
	require.Equal(t, line["id"], resp.Header.Get("X-Request-Id"))
}

// An upload that a proxy cuts off is visible in the access log.
func TestAccessLogNamesCutRequests(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {formatter: json}"}.start(t)
	resp := anonymous(t).Do("POST", r.url+"/v2/hello/blobs/uploads/", nil)
	stdout.requests(t, 1)
	location, err := resp.Location()
	require.NoError(t, err)
	client, err := net.Dial("tcp", r.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	_, err = fmt.Fprintf(client, "PATCH %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 100\r\n\r\nhello", location.RequestURI(), location.Host)
	require.NoError(t, err)
	require.NoError(t, client.(*net.TCPConn).CloseWrite())
	lines := stdout.requests(t, 2)
	require.NotContains(t, lines[0], "reason")
	require.Contains(t, lines[1]["reason"], "ended before its body was complete")
}

// The log shows the user name only after it has been authenticated, never an unverified user name.
func TestAccessLogNamesUsers(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {formatter: json}\n" + loginsOf(t, "alice")}.start(t)
	anonymous(t).As("alice", "wrong-s3cr3t").Do("GET", r.url+"/v2/", nil)
	stdout.requests(t, 1)
	as(t, "alice").Do("GET", r.url+"/v2/", nil)
	lines := stdout.requests(t, 2)
	require.Equal(t, "", lines[0]["user"])
	require.Equal(t, 401.0, lines[0]["status"])
	require.Equal(t, "alice", lines[1]["user"])
}

// The log uses the configured format and fields. The 404 that every push causes is not logged as an
// error.
func TestLogAsConfigured(t *testing.T) {
	log, _ := capture(t)
	c := ellipticstest.Start(t)
	r := configFile{
		elliptics: onCluster(c),
		more:      "log: {level: warn, formatter: json, fields: {service: images}, accesslog: {disabled: true}}",
	}.start(t)
	anonymous(t).Do("HEAD", r.url+"/v2/hello/blobs/"+digestOf([]byte("nothing")), nil)
	require.Empty(t, log.String(), "a blob that is not there yet")
	c.Stop(0)
	anonymous(t).Do("GET", r.url+"/v2/hello/tags/list", nil)
	r.stop()
	messages := make(map[string]map[string]any)
	for line := range strings.Lines(log.String()) {
		entry := registrytest.Decode[map[string]any](t, line)
		require.Equal(t, "images", entry["service"], line)
		messages[entry["msg"].(string)] = entry
	}
	require.Contains(t, messages, "storage is unavailable")
	require.Equal(t, "error", messages["storage is unavailable"]["level"])
	require.Contains(t, messages["storage is unavailable"]["error"], "status -", "the log has the details")
}

// SIGHUP applies a new log level, unless the configuration is invalid.
func TestReloadOfLogLevel(t *testing.T) {
	log, _ := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {level: error}"}.start(t)
	require.NoError(t, r.Reload())
	require.NotContains(t, log.String(), "reloaded")
	r.reloadWith("level: error", "level: info")
	require.Equal(t, 1, strings.Count(log.String(), "reloaded"))
	servertest.Edit(t, r.file, "level: info", "level: loud")
	require.ErrorContains(t, r.Reload(), `log.level: bad value "loud"`)
	require.Equal(t, logrus.InfoLevel, logrus.GetLevel(), "the level stays as it was")
}

// A rule that matches no user is logged at startup and on reload.
func TestLogOfToleratedMistakes(t *testing.T) {
	log, _ := capture(t)
	const rules = "log: {level: warn}\npolicy: {access: [{name: a, repositories: [b], pull: ['robots:first']}]}"
	r := configFile{elliptics: oneGroup(t), more: rules}.start(t)
	require.Contains(t, log.String(), "robots is not an issuer in auth.oidc; did you mean robot?")
	r.reloadWith("robots:first", "robots:second")
	require.Contains(t, log.String(), "robots:second")
}

// A reload warns about changes that need a restart, so that an operator who added passwords does
// not assume that they are in effect.
func TestReloadNamesKeysThatNeedRestart(t *testing.T) {
	log, _ := capture(t)
	r := configFile{elliptics: oneGroup(t), more: "log: {level: warn}"}.start(t)
	require.NoError(t, r.Reload())
	require.NotContains(t, log.String(), "restart")
	servertest.Edit(t, r.file, "level: warn", "level: error")
	servertest.Edit(t, r.file, "127.0.0.1:0", "127.0.0.1:5001")
	r.reloadWith("", loginsOf(t)+"policy: {immutable: []}\n")
	require.Contains(t, log.String(), `keys="[auth http.addr]"`)
}

// The log names the authenticated user even if the request, or a part of the request, is denied.
func TestAccessLogNamesDeniedUsers(t *testing.T) {
	_, stdout := capture(t)
	r := configFile{
		elliptics: oneGroup(t),
		more:      "log: {formatter: json}" + fmt.Sprintf(accessRules, passwords(t, "alice", "bob")),
	}.start(t)
	for i, c := range []struct {
		method, path string
		status       float64
	}{
		{"POST", "/v2/home/bob/app/blobs/uploads/?from=home/alice/app&mount=" + digestOf(nil), http.StatusAccepted},
		{"POST", "/v2/shop/app/blobs/uploads/", http.StatusForbidden},
		{"GET", "/v2/token", http.StatusOK},
	} {
		as(t, "bob").Do(c.method, r.url+c.path, nil)
		line := stdout.requests(t, i+1)[i]
		require.Equal(t, c.status, line["status"], c.path)
		require.Equal(t, "bob", line["user"], c.path)
	}
}
