//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const distributionConfig = "version: 0.1\nhttp: {addr: '127.0.0.1:%s'}\nstorage: {filesystem: {rootdirectory: %q}}\n"

// layerGate is a proxy that counts the requests for one layer, and holds back its content until
// open is called.
type layerGate struct {
	url  string
	open func()

	mu       sync.Mutex
	requests map[string]int // by method
}

func newLayerGate(t *testing.T, addr string, layer registrytest.Blob) *layerGate {
	opened := make(chan struct{})
	g := &layerGate{open: sync.OnceFunc(func() { close(opened) }), requests: make(map[string]int)}
	isLayer := func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, layer.Digest.String()) }
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy.FlushInterval = -1
	proxy.ModifyResponse = func(r *http.Response) error {
		if isLayer(r.Request) && r.Request.Method == http.MethodGet && r.StatusCode == http.StatusOK {
			r.Body = heldBody{r.Body, opened}
		}
		return nil
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isLayer(r) {
			g.mu.Lock()
			g.requests[r.Method]++
			g.mu.Unlock()
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	t.Cleanup(g.open)
	g.url = s.URL
	return g
}

func (g *layerGate) count(method string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.requests[method]
}

func (g *layerGate) await(t *testing.T, method string, n int) {
	require.Eventually(t, func() bool { return g.count(method) >= n }, time.Minute, 20*time.Millisecond, "%d requests with %s", n, method)
}

// serveDistribution starts Distribution with an image in each of the repositories.
func serveDistribution(t *testing.T, image registrytest.Manifest, repositories ...string) (addr string) {
	addr = serveOther(t, program(t, "distribution"), "config.yml", distributionConfig)
	for _, repository := range repositories {
		registrytest.New(t, "http://"+addr).Push(repository, image, "1")
	}
	return addr
}

func serveWithSection(t *testing.T, section string) *process {
	config := fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %q}}\n%s\n", t.TempDir(), section)
	return serve(t, "--config", filetest.Temp(t, "config.yml", config))
}

// Distribution's proxy sends a layer's headers only after it has stored the layer. Here, that takes
// longer than the usual wait for headers, so each client asks once more. The layer must still cross
// the origin's link only once for each repository.
func TestDistributionAsUpstream(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]time.Duration{"registry": 0, "proxy": 33 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			layer := registrytest.Layer(strings.Repeat("layer", 1<<19))
			image := registrytest.ImageFor("amd64", layer)
			addr := serveDistribution(t, image, "shop/cached", "shop/followed", "shop/imported")
			origin := newLayerGate(t, addr, layer)
			upstream := origin
			if name == "proxy" {
				addr = serveOther(t, program(t, "distribution"), "config.yml", distributionConfig+"proxy: {remoteurl: '"+origin.url+"'}\n")
				upstream = newLayerGate(t, addr, layer)
				upstream.open()
			}

			cache := serveWithSection(t, fmt.Sprintf("proxy: {remoteurl: %q}", upstream.url))
			follower := serveWithSection(t, fmt.Sprintf("follow: [{name: hq, url: %q, repositories: [shop/followed]}]", upstream.url))
			data := t.TempDir()
			importer := serve(t, "--data", data)
			env := []string{"DOCKER_CONFIG=" + t.TempDir()}
			var clients sync.WaitGroup
			defer clients.Wait()
			defer origin.open()
			clients.Go(func() { assert.NoError(t, cache.api(nil).TryPull("shop/cached", "1", image)) })
			clients.Go(func() {
				_, err := command(t, env, "elliptics-registry", "import", "--data", data, upstream.url, "shop/imported")
				assert.NoError(t, err)
			})
			upstream.await(t, http.MethodGet, 3)
			time.Sleep(delay)
			origin.open()
			clients.Wait()

			importer.api(t).Pull("shop/imported", "1", image)
			require.Eventually(t, func() bool { return follower.api(nil).TryPull("shop/followed", "1", image) == nil }, time.Minute, 100*time.Millisecond)
			require.Equal(t, 3, origin.count(http.MethodGet))
			require.LessOrEqual(t, upstream.count(http.MethodGet), 6)
		})
	}
}

func TestDistributionSendsASharedLayerOnce(t *testing.T) {
	t.Parallel()
	layer := registrytest.Layer(strings.Repeat("layer", 1<<19))
	image := registrytest.ImageFor("amd64", layer)
	repositories := []string{"shop/web", "shop/api", "shop/worker", "shop/cron"}
	upstream := newLayerGate(t, serveDistribution(t, image, repositories...), layer)
	cache := serveWithSection(t, fmt.Sprintf("proxy: {remoteurl: %q}", upstream.url))
	var clients sync.WaitGroup
	defer clients.Wait()
	defer upstream.open()
	for _, repository := range repositories {
		clients.Go(func() { assert.NoError(t, cache.api(nil).TryPull(repository, "1", image)) })
	}
	upstream.await(t, http.MethodHead, len(repositories)-1)
	require.Equal(t, http.StatusNotFound, cache.api(t).Status(http.MethodGet, "/v2/shop/other/blobs/"+layer.Digest.String()))
	upstream.open()
	clients.Wait()
	require.Equal(t, 2, upstream.count(http.MethodGet), "one for the four repositories, and one that is refused")
}
