package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
)

// mirrorOf returns a configuration that mirrors the registry at address.
func mirrorOf(address, more string) string {
	return fmt.Sprintf("mirror: {registries: [{name: docker.io, url: '%s'}]%s}", address, more)
}

// Images named in the configuration are fetched before any client requests them.
func TestPrefetchedImages(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t)
	pushImage(t, upstream.url, "", "library/app", "1")
	r := configFile{elliptics: oneGroup(t), more: mirrorOf(upstream.url, ", images: [docker.io/app:1], platforms: [linux/amd64]")}.start(t)
	awaitResponse(t, r.url+"/v2/_catalog", http.StatusOK, `"docker.io/library/app"`, "the image is not fetched")

	for images, want := range map[string]string{
		"images: [quay.io/app]":                             "mirror.images[0]: quay.io/app is not mirrored",
		"images: ['docker.io/App']":                         "mirror.images[0]: \"docker.io/App\"",
		"images: [docker.io/app], platforms: [amd64]":       "mirror.platforms: \"amd64\" is not a platform",
		"images: [docker.io/app], platforms: [linux/a/b/c]": "mirror.platforms",
	} {
		c := configFile{more: mirrorOf(upstream.url, ", "+images)}.load(t)
		require.ErrorContains(t, server.Check(c), want)
	}
}

// The cached images are kept if the configuration is changed from the proxy section to the mirror
// section.
func TestFromProxyToMirror(t *testing.T) {
	t.Parallel()
	// The port stays reserved, so that no other server answers after the upstream registry has
	// stopped.
	upstream := configFile{http: fixedPort(t), elliptics: oneGroup(t)}.start(t)
	image := pushImage(t, upstream.url, "", "library/app", "1")
	c := ellipticstest.Start(t, 1)
	r := configFile{elliptics: onCluster(c), more: "proxy: {remoteurl: '" + upstream.url + "'}"}.start(t)
	layer := "blobs/" + digestOf([]byte("library/app"))
	for _, path := range []string{"manifests/1", layer} {
		anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/library/app/"+path, nil)
	}
	r.stop()
	address := upstream.url
	upstream.stop()
	r = configFile{elliptics: onCluster(c), more: mirrorOf(address, "")}.start(t)
	pushImage(t, r.url, "", "library/app", "2")
	for path, want := range map[string]int{"manifests/1": 200, "manifests/" + image: 200, layer: 200, "manifests/2": 502} {
		anonymous(t).Expect(want, "GET", r.url+"/v2/docker.io/library/app/"+path, nil)
	}
}
