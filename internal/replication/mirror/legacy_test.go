package mirror_test

import (
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Content cached in single-upstream mode is reused after switching to several upstreams. Nothing is
// downloaded again, and the content is served even while its upstream is unreachable. Images pushed
// later under the old names are not treated as cached.
func TestLegacyCacheIsReused(t *testing.T) {
	t.Parallel()
	hub := newOrigin(t)
	image, layer := hub.image(t, "library/alpine:3", []byte("alpine"))
	index := hub.index(t, "library/alpine:all", image)
	hub.image(t, "library/alpine:4", []byte("never pulled"))
	groups := kvtest.NewMem(1)
	open := func(opt images.Options) *images.Store {
		s := imagestest.Open(t, groups, store.Options{ChunkSize: 1 << 20}, opt)
		require.NoError(t, s.CheckOrigin(t.Context()))
		return s
	}
	old, err := mirror.New(open(images.Options{Origin: remote.Origin(hub.url), Validation: images.Validation{Disabled: true}}), mirror.Options{URL: hub.url})
	require.NoError(t, err)
	for _, tag := range []string{"3", "all"} {
		_, err = old.Tagged(t.Context(), "library/alpine", tag)
		require.NoError(t, err)
	}
	b, err := old.RequestBlob(t.Context(), images.BlobRequest{Repository: "library/alpine", Digest: layer.Digest})
	require.NoError(t, err)
	r := b.Reader(t.Context(), 0, -1)
	_, err = r.WriteTo(discard{})
	require.NoError(t, err)
	require.NoError(t, r.Close())
	old.Close()

	now := open(images.Options{})
	pushed, secret := (&origin{Store: now}).image(t, "library/alpine:4", []byte("a secret"))
	(&origin{Store: now}).image(t, "library/alpine:3", []byte("pushed over it"))
	registries, err := mirror.NewRegistries(now, []mirror.Registry{named("docker.io", hub), named("quay.io", newOrigin(t))})
	require.NoError(t, err)
	t.Cleanup(registries.Close)
	s := serveRegistries(t, now, registries)
	hub.takeRequests()
	hub.setFault(dropsConnection)
	s.gets("docker.io/library/alpine/blobs/"+string(layer.Digest), []byte("alpine"))
	for path, want := range map[string]digest.Digest{"all": index, string(image): image, string(index): index} {
		a := s.do("GET", "docker.io/library/alpine/manifests/"+path)
		require.Equal(t, http.StatusOK, a.StatusCode, "%s: %s", path, a.body)
		require.Equal(t, string(want), a.Header.Get("Docker-Content-Digest"))
	}
	m, err := now.Manifest(t.Context(), "docker.io/library/alpine", image)
	require.NoError(t, err)
	require.Equal(t, "docker.io", m.Origin)

	for _, path := range []string{"manifests/4", "manifests/3", "manifests/" + string(pushed), "blobs/" + string(secret.Digest)} {
		s.refused("docker.io/library/alpine/"+path, http.StatusBadGateway, "UNAVAILABLE")
	}
	s.refused("quay.io/library/alpine/manifests/"+string(image), http.StatusNotFound, "MANIFEST_UNKNOWN")
	hub.setFault(nil)
	hub.takeRequests()
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/library/alpine/manifests/3").StatusCode)
	s.gets("docker.io/library/alpine/blobs/"+string(layer.Digest), []byte("alpine"))
	for _, request := range hub.takeRequests() {
		require.NotContains(t, request, "blobs/")
	}
}

type discard struct{}

func (discard) Write(p []byte) (int, error) { return len(p), nil }
