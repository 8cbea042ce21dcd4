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
	"github.com/elliptics-registry/elliptics-registry/internal/base/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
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

// configFile contains the configuration lines that a test adds: lines under http, lines under
// storage.elliptics, and lines at the top level.
type configFile struct{ http, elliptics, more string }

// load writes the configuration file, and reads it in the same way as the command serve.
func (c configFile) load(t testing.TB) *config.Settings {
	t.Helper()
	s, err := config.Load(c.write(t))
	require.NoError(t, err)
	s.Storage.WaitTimeout = cmp.Or(s.Storage.WaitTimeout, waitTimeout)
	return s
}

func (c configFile) write(t testing.TB) string {
	t.Helper()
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

// running is a running registry.
type running struct {
	*servertest.Registry
	url string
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
	return runServer(t, server)
}

func runServer(t testing.TB, s *server.Server) *running {
	r := &running{servertest.Run(t, s), "http://" + s.Addr().String()}
	t.Cleanup(r.end(t))
	return r
}

// end stops the registry and waits for it.
func (r *running) end(t testing.TB) func() {
	return func() {
		t.Helper()
		transports.of(strings.TrimPrefix(r.url, "http://")).CloseIdleConnections()
		r.Stop()
	}
}

// start runs a registry on the given groups of a cluster, group 1 by default, and returns its URL.
func start(t *testing.T, c *ellipticstest.Cluster, groups ...uint32) string {
	t.Helper()
	return run(t, configFile{elliptics: onCluster(c, groups...)}.load(t)).url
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
func awaitResponse(t *testing.T, url string, status int, text, message string) {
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
func requireSoon(t *testing.T, f func() bool, message string) {
	t.Helper()
	require.Eventually(t, f, 30*time.Second, 10*time.Millisecond, message)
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
