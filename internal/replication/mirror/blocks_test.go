package mirror_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// A blocked image is refused under every name, even if it is cached, and is not fetched again.
func TestBlockedImages(t *testing.T) {
	t.Parallel()
	hub := newOrigin(t)
	bad, badLayer := hub.image(t, "library/app:bad", []byte("a worm"))
	same, _ := hub.image(t, "library/app:other", []byte("a worm"))
	require.Equal(t, bad, same)
	good, _ := hub.image(t, "library/app:good", []byte("no worm"))
	index := hub.index(t, "library/app:all", bad)
	hub.image(t, "team/secret:1", []byte("a secret"))
	hub.image(t, "fork/app:1", []byte("a worm"))
	s := newSeveral(t, named("docker.io", hub, func(r *mirror.Registry) { r.CheckInterval = 0 }))
	block := func(b denylist.Entry) {
		require.NoError(t, s.store.Block(t.Context(), b))
		s.ReadBlocks()
	}
	refused := func(path, respondsWith string) {
		t.Helper()
		hub.takeRequests()
		a := s.refused("docker.io/"+path, http.StatusForbidden, "DENIED")
		require.Contains(t, string(a.body), respondsWith)
		path = strings.TrimPrefix(path, "library/")
		for _, request := range hub.takeRequests() {
			require.False(t, strings.HasPrefix(request, "GET") && strings.HasSuffix(request, path), "%s: only a HEAD request may resolve the tag", request)
		}
	}
	served := func(path string) {
		t.Helper()
		a := s.do("GET", "docker.io/"+path)
		require.Equal(t, http.StatusOK, a.StatusCode, "%s: %s", path, a.body)
	}
	served("library/app/manifests/bad")
	served("library/app/manifests/other")

	// Block a tag and the digest that it pointed to.
	block(denylist.Entry{Image: "docker.io/library/app:bad", Digest: bad, Reason: "it has a worm"})
	for _, path := range []string{"library/app/manifests/bad", "app/manifests/bad", "library/app/manifests/" + string(bad), "library/app/manifests/other"} {
		refused(path, "docker.io/library/app:bad is blocked in this registry: it has a worm")
	}
	served("library/app/manifests/good")
	served("library/app/manifests/all")
	served("library/app/manifests/" + string(index))
	refused("fork/app/manifests/"+string(bad), "blocked") // the same content in another repository
	clean, _ := hub.image(t, "library/app:bad", []byte("cleaned"))
	refused("library/app/manifests/bad", "blocked")
	served("library/app/manifests/" + string(clean))

	// Move a tag to blocked content.
	hub.image(t, "library/app:good", []byte("a worm"))
	refused("library/app/manifests/good", "blocked")

	// Blocking an index also blocks its images.
	hub.image(t, "library/other:1", []byte("cleaned"))
	hub.index(t, "library/other:all", clean)
	served("library/other/manifests/all")
	served("library/other/manifests/" + string(clean))
	all := s.do("GET", "docker.io/library/other/manifests/all").Header.Get("Docker-Content-Digest")
	block(denylist.Entry{Image: "docker.io/library/other@" + all})
	refused("library/other/manifests/all", "blocked")
	refused("library/other/manifests/"+string(clean), "docker.io/library/other@"+all+" is blocked")
	require.NoError(t, s.store.Unblock(t.Context(), "docker.io/library/other@"+all))
	s.ReadBlocks()
	served("library/other/manifests/" + string(clean))

	// Block a digest that uses a different algorithm than the clients do.
	long, _ := hub.image(t, "library/long:1", []byte("another worm"))
	content := s.do("GET", "docker.io/library/long/manifests/1").body
	block(denylist.Entry{Image: "docker.io/library/long@" + string(digest.SHA512.FromBytes(content))})
	refused("library/long/manifests/1", "blocked")
	refused("library/long/manifests/"+string(long), "blocked")

	// Block a layer, and then a repository.
	block(denylist.Entry{Image: "docker.io/fork/app@" + string(badLayer.Digest)})
	refused("library/app/blobs/"+string(badLayer.Digest), "blocked")
	served("team/secret/manifests/1")
	block(denylist.Entry{Image: "docker.io/team/secret"})
	for _, path := range []string{"manifests/1", "tags/list", "referrers/" + string(good), "blobs/" + string(good)} {
		refused("team/secret/"+path, "docker.io/team/secret is blocked in this registry")
	}

	require.NoError(t, s.store.Unblock(t.Context(), "docker.io/library/app:bad"))
	s.ReadBlocks()
	served("library/app/manifests/bad")
	served("library/app/manifests/other")
	require.ErrorIs(t, s.store.Unblock(t.Context(), "docker.io/library/app:bad"), images.ErrNotBlocked)
}

// If another process blocks an image, the block takes effect after a delay. The image is then not
// fetched again, although clients keep requesting it.
func TestBlocksFromOtherProcesses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub, s := virtualMirror(t, "docker.io")
		hub.image(t, "team/app:1", []byte("1"))
		require.Equal(t, http.StatusOK, s.do("GET", "docker.io/team/app/manifests/1").StatusCode)
		require.NoError(t, s.store.Block(t.Context(), denylist.Entry{Image: "docker.io/team/app"}))
		s.do("GET", "docker.io/team/app/manifests/1")
		require.NoError(t, mirror.AwaitBlocks(t.Context()))
		require.Equal(t, http.StatusForbidden, s.do("GET", "docker.io/team/app/manifests/1").StatusCode)

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, mirror.AwaitBlocks(ctx), context.Canceled)
	})
}

// A blocked layer stays stored while an index references it, but cannot be mounted.
func TestBlockedLayersAreNotMounted(t *testing.T) {
	t.Parallel()
	hub := newOrigin(t)
	_, layer := hub.image(t, "team/app:1", []byte("a worm"))
	_, other := hub.image(t, "other/app:1", []byte("another one"))
	s := newSeveral(t, named("docker.io", hub))
	for _, path := range []string{"team/app/blobs/" + string(layer.Digest), "other/app/blobs/" + string(other.Digest)} {
		require.Equal(t, http.StatusOK, s.do("GET", "docker.io/"+path).StatusCode)
	}
	mount := func(from string, d digest.Digest) int {
		return s.do("POST", "own/app/blobs/uploads/?mount="+string(d)+"&from="+from).StatusCode
	}
	require.NoError(t, s.store.Block(t.Context(), denylist.Entry{Image: "docker.io/other/app"}))
	require.NoError(t, s.store.Block(t.Context(), denylist.Entry{Image: "docker.io/team/app@" + string(layer.Digest)}))
	s.ReadBlocks()
	require.Equal(t, http.StatusAccepted, mount("docker.io/team/app", layer.Digest), "the client has to push it")
	require.Equal(t, http.StatusAccepted, mount("docker.io/other/app", other.Digest))
	require.Equal(t, http.StatusAccepted, mount("", other.Digest))
	require.NoError(t, s.store.Unblock(t.Context(), "docker.io/other/app"))
	s.ReadBlocks()
	require.Equal(t, http.StatusCreated, mount("", other.Digest))
	require.Equal(t, http.StatusOK, s.do("GET", "own/app/blobs/"+string(other.Digest)).StatusCode)
}
