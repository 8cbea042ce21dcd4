package server_test

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	imagestest.StartEpochNow()
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(512 << 20)
	logrus.SetOutput(io.Discard)
	// Most tests spend most of their time waiting, so run several in parallel. A -parallel flag on
	// the command line overrides this.
	_ = flag.Set("test.parallel", "8")
	http.DefaultTransport.(*http.Transport).RegisterProtocol("http", &transports)
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

// transportPerHost gives each server its own connection pool. Parallel tests cannot share one pool,
// because CloseIdleConnections, which httptest.Server.Close also calls, can close a connection that
// has received an empty response but not yet delivered it.
type transportPerHost struct{ byHost sync.Map }

var transports transportPerHost

func (p *transportPerHost) of(host string) *http.Transport {
	t, ok := p.byHost.Load(host)
	if !ok {
		t, _ = p.byHost.LoadOrStore(host, http.DefaultTransport.(*http.Transport).Clone())
	}
	return t.(*http.Transport)
}

func (p *transportPerHost) RoundTrip(r *http.Request) (*http.Response, error) {
	return p.of(r.URL.Host).RoundTrip(r)
}

// waitTimeout replaces the storage's default timeout of 5 s, which can expire on a busy machine.
const waitTimeout = 30 * time.Second

var log = slog.New(slog.DiscardHandler)

// configFile contains what a test adds to the configuration.
type configFile struct {
	http      string // lines under http
	elliptics string // lines under storage.elliptics; the default is a new embedded node
	more      string // lines at the top level
	audit     bool   // write an audit log
	metrics   bool   // serve metrics on a debug address
}

// start writes the configuration file, and passes its settings to run.
func (c configFile) start(t testing.TB, prepare ...func(*server.Server)) *running {
	t.Helper()
	return run(t, c.load(t), prepare...)
}

// load writes the configuration file, and reads it in the same way as the command serve.
func (c configFile) load(t testing.TB) *config.Settings { return loadFile(t, c.write(t)) }

func loadFile(t testing.TB, file string) *config.Settings {
	t.Helper()
	s := servertest.Load(t, file)
	s.Storage.WaitTimeout = cmp.Or(s.Storage.WaitTimeout, waitTimeout)
	return s
}

func (c configFile) write(t testing.TB) string {
	t.Helper()
	if c.elliptics == "" {
		c.elliptics = "embedded: " + t.TempDir()
	}
	if c.metrics {
		c.http += "\ndebug: {addr: " + porttest.Address(t) + ", prometheus: {enabled: true}}"
	}
	if c.audit {
		c.more += "\nlog: {level: error, accesslog: {disabled: true}, audit: " + t.TempDir() + "/audit.log}"
	}
	if !strings.Contains("\n"+c.http, "\naddr:") { // match only http.addr, not http.debug.addr
		c.http += "\naddr: 127.0.0.1:0"
	}
	if !strings.Contains(c.http, "secret:") {
		c.http += "\nsecret: " + secrettest.Marker
	}
	if !strings.Contains(c.more, "log:") {
		c.more += "\nlog: {level: error, accesslog: {disabled: true}}"
	}
	text := "version: 0.1\nhttp:\n" + indent(2, c.http) + "storage:\n" +
		"  delete: {enabled: true}\n  maintenance: {uploadpurging: {enabled: false}}\n" +
		"  elliptics:\n" + indent(4, c.elliptics) + c.more + "\n"
	return filetest.Temp(t, "config.yml", text)
}

func indent(n int, text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) != "" {
			b.WriteString(strings.Repeat(" ", n) + strings.TrimRight(line, "\n") + "\n")
		}
	}
	return b.String()
}

// onCluster returns the storage.elliptics lines for a test cluster.
func onCluster(c *ellipticstest.Cluster, groups ...uint32) string {
	if len(groups) == 0 {
		groups = []uint32{1}
	}
	return fmt.Sprintf("nodes: [%s]\ngroups: %s\nwaittimeout: 30s\nchecktimeout: 500ms\n",
		strings.Join(c.Remotes(), ", "), strings.ReplaceAll(fmt.Sprint(groups), " ", ", "))
}

// oneGroup returns the storage.elliptics lines for a new test cluster with one node.
func oneGroup(t testing.TB) string { return onCluster(ellipticstest.Start(t, 1)) }

// fixedPort returns the http line for a registry that keeps its URL when it restarts.
func fixedPort(t testing.TB) string { return "addr: " + porttest.Address(t) }

// running is a running registry.
type running struct {
	*servertest.Registry
	t             testing.TB
	url, debugURL string
	file, audit   string // the paths of the configuration and of the audit log
	prepare       []func(*server.Server)
}

// run starts a registry, and requires it to shut down cleanly at the end of the test. The test
// fails if the registry logs a secret at any level. The prepare functions are called before the
// registry serves requests.
func run(t testing.TB, s *config.Settings, prepare ...func(*server.Server)) *running {
	t.Helper()
	log, err := observe.Logging(s.Config.Log)
	require.NoError(t, err)
	_, isTest := t.(*testing.T) // The checks for secrets would distort a benchmark.
	if isTest {
		log = slog.New(slog.NewMultiHandler(log.Handler(), secrettest.Logger(t).Handler()))
	}
	server := servertest.New(t, s, log)
	if isTest {
		server.SetDefaultAccessLog(secrettest.Logger(t))
	}
	for _, f := range prepare {
		f(server)
	}
	r := runServer(t, server)
	r.debugURL = "http://" + s.Config.HTTP.Debug.Addr
	r.file = s.File
	r.audit = s.Config.Log.Audit
	r.prepare = prepare
	return r
}

func runServer(t testing.TB, s *server.Server) *running {
	registry := servertest.Run(t, s)
	r := &running{Registry: registry, t: t, url: registry.URL()}
	t.Cleanup(r.stop)
	return r
}

// stop stops the registry and waits for it. It may be called more than once.
func (r *running) stop() {
	r.t.Helper()
	transports.of(strings.TrimPrefix(r.url, "http://")).CloseIdleConnections()
	r.Stop()
}

// restart stops the registry, and starts it again with its configuration file.
func (r *running) restart() {
	r.t.Helper()
	r.stop()
	*r = *run(r.t, loadFile(r.t, r.file), r.prepare...)
}

// restartWith is like restart, but replaces a text in the file while the registry is stopped.
func (r *running) restartWith(old, replacement string) {
	r.t.Helper()
	r.stop()
	servertest.Edit(r.t, r.file, old, replacement)
	r.restart()
}

// reloadWith replaces a text in the configuration file, and requires a successful reload.
func (r *running) reloadWith(old, replacement string) {
	r.t.Helper()
	servertest.Edit(r.t, r.file, old, replacement)
	require.NoError(r.t, r.Reload())
}

func (r *running) metrics() string {
	return anonymous(r.t).Expect(http.StatusOK, "GET", r.debugURL+"/metrics", nil).Text()
}

func (r *running) awaitMetric(text string) {
	r.t.Helper()
	awaitResponse(r.t, r.debugURL+"/metrics", http.StatusOK, text, "the metrics lack "+text)
}

// start runs a registry on the given groups of a cluster, group 1 by default, and returns its URL.
func start(t *testing.T, c *ellipticstest.Cluster, groups ...uint32) string {
	t.Helper()
	return configFile{elliptics: onCluster(c, groups...)}.start(t).url
}

// anonymous returns a client for absolute URLs, which checks the responses for secrets.
func anonymous(t testing.TB) registrytest.Client { return as(t, "") }

// secretChecker sends requests, and fails the test if a response other than a blob has a secret.
type secretChecker struct{ t testing.TB }

func (c secretChecker) Do(r *http.Request) (*http.Response, error) {
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	if resp.Header.Get("Content-Type") == "application/octet-stream" || resp.StatusCode == http.StatusPartialContent {
		return resp, nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	secrettest.CheckOutput(c.t, "the response for "+r.URL.Path, fmt.Sprint(resp.Header, string(body)))
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, err
}

// awaitResponse waits until a GET has the given status, and a body that contains text.
func awaitResponse(t testing.TB, url string, status int, text, message string) {
	t.Helper()
	requireSoon(t, func() bool {
		resp, err := anonymous(t).TryExpect(status, "GET", url, nil)
		return err == nil && strings.Contains(resp.Text(), text)
	}, message)
}

// startUpload starts an upload to the repository hello, and returns its location.
func startUpload(t testing.TB, registry string) string {
	t.Helper()
	return anonymous(t).Expect(http.StatusAccepted, "POST", registry+"/v2/hello/blobs/uploads/", nil).Header.Get("Location")
}

// pushBlob stores a blob in the repository hello with a POST and a PUT, and returns its address.
func pushBlob(t testing.TB, registry string, content []byte) (blob string) {
	t.Helper()
	dgst := digestOf(content)
	anonymous(t).Expect(http.StatusCreated, "PUT", startUpload(t, registry)+"&digest="+dgst, content)
	return registry + "/v2/hello/blobs/" + dgst
}

// requireBlob requires that a GET returns content.
func requireBlob(t testing.TB, url string, content []byte) {
	t.Helper()
	got := anonymous(t).Expect(http.StatusOK, "GET", url, nil).Content
	require.True(t, bytes.Equal(content, got), "%s has other content", url)
}

// startPatch starts a PATCH request for an upload, and waits until the registry reads its body,
// which the caller writes to feed. The channel receives the response, or nil if the request fails.
func startPatch(t *testing.T, location string) (feed io.WriteCloser, response <-chan *http.Response) {
	t.Helper()
	body, feed := io.Pipe()
	reading, done := make(chan struct{}), make(chan *http.Response, 1)
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got100Continue: func() { close(reading) }})
	r, err := http.NewRequestWithContext(ctx, "PATCH", location, body)
	require.NoError(t, err)
	r.Header.Set("Expect", "100-continue")
	go func() {
		resp, err := http.DefaultClient.Do(r)
		if err == nil {
			resp.Body.Close()
		}
		done <- resp
	}()
	select {
	case <-reading:
	case resp := <-done:
		require.Fail(t, "the registry did not read the body", "response: %v", resp)
	}
	return feed, done
}

func digestOf(content []byte) string { return digest.FromBytes(content).String() }

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// requireSoon waits until f returns true.
func requireSoon(t testing.TB, f func() bool, message string) {
	t.Helper()
	require.Eventually(t, f, time.Minute, 10*time.Millisecond, message)
}

// settled waits until the result of the function count stops changing, and returns that result.
func settled(t *testing.T, count func() int) (n int) {
	t.Helper()
	same := 0
	requireSoon(t, func() bool {
		last := n
		if n = count(); n != last {
			same = 0
		}
		same++
		return same > 5
	}, "the value keeps changing")
	return n
}
