//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A runtime requests a common base layer only once, and never if it had the layer before the cache
// existed. A new node still gets every image after upstream has gone.
func TestWholeImages(t *testing.T) {
	t.Parallel()
	runtimes := map[string]func(t *testing.T) (pull func(image string)){
		"containerd": func(t *testing.T) func(string) {
			ctr := startContainerd(t)
			return func(image string) {
				must(t, nil, "ctr", append(ctr, "images", "pull", "--plain-http", "--snapshotter", "native", image)...)
			}
		},
		"podman": func(t *testing.T) func(string) {
			store := containersStore(t)
			return func(image string) { must(t, nil, "podman", append(store, "pull", "--tls-verify=false", image)...) }
		},
	}
	for name, newNode := range runtimes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			upstream := serve(t, "--data", t.TempDir())
			layer := func(file string) registrytest.Blob { return registrytest.Layer(registrytest.Tar(file, file)) }
			pushed := make(map[string]registrytest.Manifest)
			for i := range 10 {
				image := registrytest.ImageFor(runtime.GOARCH, layer(fmt.Sprint("os", i%2)), layer(fmt.Sprint("language", i%4)), layer(fmt.Sprint("app", i)))
				pushed[fmt.Sprint("acme/app", i)] = upstream.api(t).Push(fmt.Sprint("acme/app", i), image, "1")
			}
			var answered sync.Map
			proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: upstream.addr})
			link := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				proxy.ServeHTTP(w, r)
				answered.Store(r.URL.Path, true)
			}))
			defer link.Close()
			cache := serveWithSection(t, fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q}]}", link.URL))

			upstream.api(t).Push("acme/earlier", registrytest.ImageFor(runtime.GOARCH, layer("os0")), "1")
			pull := newNode(t)
			pull(upstream.addr + "/acme/earlier:1")
			for repository := range pushed {
				pull(cache.addr + "/hub.test/" + repository + ":1")
			}
			// A lookup of a layer would itself link it, so watch the cache's requests instead.
			for repository, image := range pushed {
				for _, b := range image.Blobs {
					path := "/v2/" + repository + "/blobs/" + b.Digest.String()
					require.Eventually(t, func() bool { _, ok := answered.Load(path); return ok }, time.Minute, 50*time.Millisecond, path)
				}
			}
			link.Close()

			pull = newNode(t)
			for repository, image := range pushed {
				isStored := func() bool { return cache.api(nil).TryPull("hub.test/"+repository, "1", image) == nil }
				require.Eventually(t, isStored, time.Minute, 50*time.Millisecond, "the last answers of upstream are being stored")
				pull(cache.addr + "/hub.test/" + repository + ":1")
			}
		})
	}
}
