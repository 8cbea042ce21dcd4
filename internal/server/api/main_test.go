package api

import (
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const typeSchema2 = "application/vnd.docker.distribution.manifest.v2+json"

// registry is a Handler behind a real server.
type registry struct {
	registrytest.Client
	t       *testing.T
	store   *faulty
	handler *Handler
	url     string
	http    *httptest.Server
	client  *http.Client
	log     *logtest.Buffer

	serving atomic.Int32 // the number of requests in progress

	mu     sync.Mutex
	events []Event
}

func (g *registry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.serving.Add(1)
	defer g.serving.Add(-1)
	g.handler.ServeHTTP(w, r)
}

// awaitEnd waits until all requests have finished.
func (g *registry) awaitEnd() {
	g.t.Helper()
	require.Eventually(g.t, func() bool { return g.serving.Load() == 0 }, 20*time.Second, time.Millisecond)
}

var errUnreachable = errors.New("group 1 at 10.0.0.1:1025: connection refused")

func newRegistry(t *testing.T, change ...func(*Options)) *registry {
	g := unserved(t, change...)
	g.serve(httptest.NewUnstartedServer(g))
	return g
}

// unserved returns a registry whose server has not been started yet.
func unserved(t *testing.T, change ...func(*Options)) *registry {
	g := &registry{t: t, store: newFaulty(t), log: &logtest.Buffer{}}
	opt := Options{
		Secret: []byte("a secret of the test that is long"),
		Logger: slog.New(slog.NewTextHandler(g.log, nil)),
		Unavailable: func(err error) string {
			if errors.Is(err, errUnreachable) {
				return "the storage cannot be reached (0 of 1 groups answered, 1 needed)"
			}
			return ""
		},
		DeletedTags: true,
		Event: func(_ *http.Request, e Event) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.events = append(g.events, e)
		},
	}
	for _, f := range change {
		f(&opt)
	}
	h := New(g.store, opt)
	h.open = g.store.open
	g.handler = h
	return g
}

func (g *registry) serve(s *httptest.Server) {
	s.Start()
	g.http = s
	g.t.Cleanup(s.Close)
	g.url, g.client = g.http.URL, g.http.Client()
	g.Client = registrytest.New(g.t, g.url).Via(g.client)
	g.client.Transport.(*http.Transport).ExpectContinueTimeout = time.Minute // wait for 100 Continue, as curl does
	g.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
}

func (g *registry) send(r *http.Request) registrytest.Response {
	g.t.Helper()
	resp, err := g.client.Do(r)
	require.NoError(g.t, err)
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	require.NoError(g.t, err)
	return registrytest.Response{Response: resp, Content: content}
}

// do is like Do, but streams the body, and keeps empty and repeated headers.
func (g *registry) do(method, path string, body io.Reader, headers ...string) registrytest.Response {
	g.t.Helper()
	if !strings.HasPrefix(path, "http") {
		path = g.url + path
	}
	r, err := http.NewRequest(method, path, body)
	require.NoError(g.t, err)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Add(pair[0], pair[1])
		if pair[0] == "Host" {
			r.Host = pair[1]
		}
	}
	return g.send(r)
}

// refuses checks that a response is an OCI error with the given status and code.
func (g *registry) refuses(a registrytest.Response, status int, code string) map[string]any {
	g.t.Helper()
	require.Equal(g.t, status, a.StatusCode, a.Text())
	if a.Request.Method == http.MethodHead {
		return nil
	}
	var doc struct {
		Errors []struct {
			Code, Message string
			Detail        map[string]any
		}
	}
	require.NoError(g.t, json.Unmarshal(a.Content, &doc), a.Text())
	require.NotEmpty(g.t, doc.Errors)
	require.Equal(g.t, code, doc.Errors[0].Code, a.Text())
	require.NotEmpty(g.t, doc.Errors[0].Message)
	require.NotContains(g.t, doc.Errors[0].Message, "\n")
	require.Equal(g.t, "application/json", a.Header.Get("Content-Type"))
	return doc.Errors[0].Detail
}

// blob stores a blob, and returns its digest.
func (g *registry) blob(repository, content string) digest.Digest {
	g.t.Helper()
	d := digest.FromString(content)
	g.Expect(http.StatusCreated, "POST", "/v2/"+repository+"/blobs/uploads/?digest="+d.String(), []byte(content))
	return d
}

// image stores a config blob, and returns a manifest that references it.
func (g *registry) image(repository string, change ...func(*v1.Manifest)) []byte {
	g.t.Helper()
	m := registrytest.ManifestOf(v1.Descriptor{MediaType: v1.MediaTypeImageConfig, Digest: g.blob(repository, "{}"), Size: 2})
	for _, f := range change {
		f(&m)
	}
	return registrytest.JSON(m.MediaType, m).Content
}

// push puts a manifest, and returns its digest.
func (g *registry) push(repository, ref string, manifest []byte, mediaType string) digest.Digest {
	g.t.Helper()
	if ref == "" {
		ref = digest.FromBytes(manifest).String()
	}
	a := g.Expect(http.StatusCreated, "PUT", "/v2/"+repository+"/manifests/"+ref, manifest, "Content-Type", mediaType)
	return digest.Digest(a.Header.Get("Docker-Content-Digest"))
}

// resolve returns a response's Location as an absolute URL.
func (g *registry) resolve(a registrytest.Response) string {
	g.t.Helper()
	u, err := a.Location()
	require.NoError(g.t, err)
	return u.String()
}
