package api

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func withDeltas(o *Options) { o.Deltas = true }

// rebuiltLayers stores two similar layers in the repository "app".
func (g *registry) rebuiltLayers() (base, target registrytest.Blob) {
	base, target = registrytest.RebuiltLayer("app", "1", delta.MinSize), registrytest.RebuiltLayer("app", "two", delta.MinSize)
	for _, layer := range []registrytest.Blob{base, target} {
		_, err := g.store.PutBlob(g.t.Context(), "app", bytes.NewReader(layer.Content), layer.Digest, "")
		require.NoError(g.t, err)
	}
	return base, target
}

func deltaPath(base, target digest.Digest) string {
	return "/v2/app/_elliptics/follow/delta/" + base.String() + "/" + target.String()
}

func (g *registry) refusesDelta(path string, status int, code string) registrytest.Response {
	g.t.Helper()
	a := g.do("GET", path, nil)
	g.refuses(a, status, code)
	require.Equal(g.t, "no-store", a.Header.Get("Cache-Control"))
	return a
}

func TestDelta(t *testing.T) {
	g := newRegistry(t, withDeltas, func(o *Options) { o.Header = http.Header{"Cache-Control": {"max-age=60"}} })
	base, target := g.rebuiltLayers()
	a := g.Expect(http.StatusOK, "GET", deltaPath(base.Digest, target.Digest), nil, "Range", "bytes=5-")
	require.Equal(t, delta.MediaType, a.Header.Get("Content-Type"))
	require.Equal(t, "no-store", a.Header.Get("Cache-Control"))
	require.Empty(t, a.Header.Get("Docker-Content-Digest"))
	require.Less(t, len(a.Content), len(target.Content)/100)

	stored := io.NewSectionReader(bytes.NewReader(base.Content), 0, base.Size)
	rebuilt, err := digest.FromReader(delta.NewReader(t.Context(), bytes.NewReader(a.Content), stored, target.Size))
	require.NoError(t, err)
	require.Equal(t, target.Digest, rebuilt)
	g.awaitEnd()
	require.Equal(t, []Event{{Action: ActionPull, Repository: "app", Digest: target.Digest, Size: target.Size, MediaType: blobType, Blob: true}}, g.events)
}

func TestDeltasAreOffByDefault(t *testing.T) {
	g := newRegistry(t)
	base, target := g.rebuiltLayers()
	g.refusesDelta(deltaPath(base.Digest, target.Digest), http.StatusNotFound, "UNSUPPORTED")
}

// cacheOf imitates a cache that has blocked one blob, and has not downloaded another one.
type cacheOf struct {
	ImageStore
	blocked, uncached digest.Digest
}

func (c cacheOf) RequestBlob(ctx context.Context, r images.BlobRequest) (*images.Blob, error) {
	switch r.Digest {
	case c.blocked:
		return nil, images.ErrDenied
	case c.uncached:
		return images.NewBlob(r.Digest, delta.MinSize, func(context.Context, images.RangeRequest) images.BlobReader { panic("it is read") }), nil
	}
	return c.ImageStore.RequestBlob(ctx, r)
}

func TestDeltaLooksUpBothBlobs(t *testing.T) {
	g := newRegistry(t, withDeltas)
	_, layer := g.rebuiltLayers()
	blocked, uncached, missing := digest.FromString("blocked"), digest.FromString("uncached"), digest.FromString("missing")
	g.store.ImageStore = cacheOf{g.store.ImageStore, blocked, uncached}
	elsewhere := g.blob("private", strings.Repeat("x", delta.MinSize))

	want := g.refusesDelta(deltaPath(missing, layer.Digest), http.StatusNotFound, "BLOB_UNKNOWN").Text()
	for _, base := range []digest.Digest{blocked, elsewhere} {
		require.Equal(t, want, g.refusesDelta(deltaPath(base, layer.Digest), http.StatusNotFound, "BLOB_UNKNOWN").Text())
	}
	g.refusesDelta(deltaPath(layer.Digest, elsewhere), http.StatusNotFound, "BLOB_UNKNOWN")
	g.refusesDelta(deltaPath(layer.Digest, blocked), http.StatusForbidden, "DENIED")
	for unsuitable, status := range map[digest.Digest]int{uncached: 409, g.blob("app", "small"): 409, "sha256:00": 400} {
		g.Expect(status, "GET", deltaPath(unsuitable, layer.Digest), nil)
		g.Expect(status, "GET", deltaPath(layer.Digest, unsuitable), nil)
	}
}

func TestDeltaNeedsLoginThatMayPull(t *testing.T) {
	g := newRegistry(t, withDeltas, func(o *Options) {
		o.Public = func(string) bool { return true }
		o.Authorize = func(r *http.Request, access []Access) (Grant, error) {
			user, _, hasLogin := r.BasicAuth()
			switch {
			case len(access) == 0 && !hasLogin:
				return Grant{}, &Refusal{Header: http.Header{"Www-Authenticate": {"Basic"}}}
			case user == "stranger" && access[0] == Access{Type: "repository", Name: "app", Action: "pull"}:
				return Grant{}, &Refusal{Status: http.StatusForbidden}
			}
			return Grant{User: user}, nil
		}
	})
	base, target := g.rebuiltLayers()
	path := deltaPath(base.Digest, target.Digest)
	require.Equal(t, "Basic", g.refusesDelta(path, http.StatusUnauthorized, "UNAUTHORIZED").Header.Get("Www-Authenticate"))
	for user, status := range map[string]int{"": 403, "stranger": 403, "dr": 200} {
		r := httptest.NewRequest("GET", path, nil)
		r.SetBasicAuth(user, "s3cr3t")
		w := httptest.NewRecorder()
		g.ServeHTTP(w, r)
		require.Equal(t, status, w.Code, user)
	}
}

// pausedClient stops reading a response after some bytes, until resume is closed.
type pausedClient struct {
	*httptest.ResponseRecorder
	after          int
	paused, resume chan struct{}
}

func (p *pausedClient) Write(b []byte) (int, error) {
	if p.Body.Len() <= p.after && p.Body.Len()+len(b) > p.after {
		close(p.paused)
		<-p.resume
	}
	return p.ResponseRecorder.Write(b)
}

func (g *registry) startPaused(path string, after int) {
	client := &pausedClient{httptest.NewRecorder(), after, make(chan struct{}), make(chan struct{})}
	go g.ServeHTTP(client, httptest.NewRequest("GET", path, nil))
	<-client.paused
	g.t.Cleanup(func() { close(client.resume) })
}

func TestBusySourceDeclinesDeltas(t *testing.T) {
	longtest.SkipConcurrent(t)
	g := newRegistry(t, withDeltas)
	t.Cleanup(g.awaitEnd)
	base, target := g.rebuiltLayers()
	unrelated := g.blob("app", string(registrytest.RebuiltLayer("other", "", 7<<20).Content))
	path := deltaPath(base.Digest, target.Digest)

	g.startPaused(path, 0)
	g.startPaused(deltaPath(base.Digest, unrelated), 6<<20)
	g.Expect(http.StatusOK, "GET", path, nil) // The verbatim rest needs no turn.
	require.Eventually(t, func() bool { return g.serving.Load() == 2 }, 20*time.Second, time.Millisecond)
	g.startPaused(path, 0)
	require.Contains(t, g.refusesDelta(path, http.StatusConflict, "UNSUPPORTED").Text(), "busy")
}
