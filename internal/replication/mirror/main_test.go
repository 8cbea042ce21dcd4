package mirror_test

import (
	"bytes"
	"flag"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	// Most tests wait for an unresponsive upstream, so run several in parallel. A -parallel flag on
	// the command line overrides this.
	_ = flag.Set("test.parallel", "4")
	debug.SetGCPercent(200)
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

// origin is the upstream registry in tests: a real registry with injectable faults.
type origin struct {
	*images.Store
	url      string
	registry http.Handler // serves requests without faults

	mu       sync.Mutex
	requests []string
	// fault, if not nil, may answer a request in place of the registry.
	fault func(w http.ResponseWriter, r *http.Request) (done bool)
}

// newStore returns a store that tracks the use of every blob for eviction, as it does for large
// blobs with bucket.local. Its bucket is never contacted.
func newStore(t testing.TB, opt images.Options) (*images.Store, *kvtest.Mem) {
	groups := kvtest.NewMem(1)
	opt.Validation.Disabled = true
	store := imagestest.Open(t, groups, store.Options{ChunkSize: 1 << 20, Now: opt.Now}, opt)
	evict.Attach(store, layout.New(nil), nil).RecordUseNow(0)
	return store, groups
}

func newOrigin(t testing.TB) *origin {
	store, _ := newStore(t, images.Options{})
	return serve(t, store)
}

// serve starts another upstream server for the same images. Its faults are independent of those of
// other servers.
func serve(t testing.TB, store *images.Store) *origin {
	o := newHandler(store)
	o.listen(t, remotetest.WithTokens(o))
	return o
}

// newOpenOrigin returns an upstream that needs no tokens.
func newOpenOrigin(t testing.TB) *origin {
	store, _ := newStore(t, images.Options{})
	o := newHandler(store)
	o.listen(t, o)
	return o
}

func (o *origin) listen(t testing.TB, h http.Handler) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	o.url = server.URL
}

func newHandler(store *images.Store) *origin {
	return &origin{Store: store, registry: api.New(store, api.Options{Secret: []byte("a secret of the test that is long")})}
}

func (o *origin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	o.requests = append(o.requests, r.Method+" "+strings.TrimPrefix(r.URL.Path, "/v2/"))
	fault := o.fault
	o.mu.Unlock()
	if fault == nil || !fault(w, r) {
		o.registry.ServeHTTP(w, r)
	}
}

func (o *origin) setFault(f func(w http.ResponseWriter, r *http.Request) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fault = f
}

// dropsConnection closes every connection without a response.
func dropsConnection(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) }

// sendsLate sends a blob's header at once, and its content once ready is closed.
func sendsLate(w http.ResponseWriter, r *http.Request, content []byte, ready <-chan struct{}) bool {
	w.Header().Set("Content-Length", strconv.Itoa(len(content)))
	w.(http.Flusher).Flush()
	select {
	case <-ready:
		w.Write(content)
	case <-r.Context().Done():
	}
	return true
}

// takeRequests returns the requests since the last call.
func (o *origin) takeRequests() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	list := o.requests
	o.requests = nil
	return list
}

func (o *origin) blob(t testing.TB, repository string, content []byte) v1.Descriptor {
	return imagestest.PutBlob(t, o.Store, repository, content)
}

// image pushes an image with one layer.
func (o *origin) image(t testing.TB, name string, layer []byte, change ...func(*v1.Manifest)) (digest.Digest, v1.Descriptor) {
	repository, tag, _ := strings.Cut(name, ":")
	l := o.blob(t, repository, layer)
	m := registrytest.ManifestOf(o.blob(t, repository, []byte("{}")), l)
	for _, f := range change {
		f(&m)
	}
	put := images.PutManifest{Content: registrytest.JSON(m.MediaType, m).Content}
	if tag != "" {
		put.Tags = []string{tag}
	}
	pushed, err := o.PutManifest(t.Context(), repository, put)
	require.NoError(t, err)
	return pushed.Digest, l
}

// patientTimeout replaces knownTagTimeout in tests that run in real time. Otherwise a mirror would
// serve outdated tags on a busy machine. It must be less than newTagTimeout.
const patientTimeout = 30 * time.Second

// testMirror is a registry that mirrors an origin.
type testMirror struct {
	*mirror.Mirror
	t      testing.TB
	url    string
	groups *kvtest.Mem
	client *http.Client
}

func newMirror(t testing.TB, address string, change ...func(*mirror.Options)) *testMirror {
	return newMirrorIn(t, address, images.Options{}, change...)
}

func newMirrorIn(t testing.TB, address string, in images.Options, change ...func(*mirror.Options)) *testMirror {
	opt := mirror.Options{URL: address}
	for _, f := range change {
		f(&opt)
	}
	store, groups := newStore(t, in)
	m, err := mirror.New(store, opt)
	require.NoError(t, err)
	m.SetKnownTagTimeout(patientTimeout)
	server := httptest.NewServer(api.New(m, api.Options{WhyRefused: refuseChanges, Secret: []byte("a secret of the test that is long")}))
	t.Cleanup(func() {
		server.Close()
		m.Close()
	})
	return &testMirror{Mirror: m, t: t, url: server.URL, groups: groups, client: server.Client()}
}

// answer is a response together with the error from reading its body.
type answer struct {
	*http.Response
	body []byte
	err  error
}

func (c *testMirror) do(method, path string, headers ...string) answer {
	r, err := registrytest.New(c.t, c.url).Via(c.client).Try(method, "/v2/"+path, nil, headers...)
	return answer{r.Response, r.Content, err}
}

// gets requires a GET to return the complete expected body.
func (c *testMirror) gets(path string, want []byte, headers ...string) {
	c.t.Helper()
	a := c.do("GET", path, headers...)
	require.NoError(c.t, a.err)
	require.Less(c.t, a.StatusCode, 300, "%s", a.body)
	require.True(c.t, bytes.Equal(want, a.body), "%s: %d bytes, %d expected", path, len(a.body), len(want))
}

// refused requires a GET to fail with the given status and OCI error code.
func (c *testMirror) refused(path string, status int, code string) answer {
	c.t.Helper()
	a := c.do("GET", path)
	require.NoError(c.t, a.err)
	require.Equal(c.t, status, a.StatusCode, string(a.body))
	require.Contains(c.t, string(a.body), `{"errors":[{"code":"`+code+`"`)
	return a
}

func refuseChanges(policy.Action) string { return "this registry is a mirror" }
