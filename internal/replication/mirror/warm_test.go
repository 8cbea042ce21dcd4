package mirror_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestWarmerRepeatsOnlyAPullThatGets503(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	store, _ := newStore(t, images.Options{})
	refusals := make(chan error, 2)
	registry := api.New(store, api.Options{CheckPull: func(*http.Request, api.Pull) error {
		select {
		case err := <-refusals:
			return err
		default:
			return nil
		}
	}})
	var blobs atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/") {
			blobs.Add(1)
		}
		registry.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	index := registrytest.Index(registrytest.ImageFor("amd64", registrytest.Layer("a")), registrytest.ImageFor("arm64", registrytest.Layer("b")))
	registrytest.New(t, server.URL).Push("app", index, "latest")
	client, err := remote.NewClient(remote.ClientOptions{URL: server.URL})
	require.NoError(t, err)
	t.Cleanup(client.Close)
	platforms, err := mirror.ParsePlatforms([]string{"linux/arm64"})
	require.NoError(t, err)
	pull := func(wait time.Duration, refusal error) (mirror.Pulled, error) {
		refusals <- refusal
		return mirror.Warmer{Client: client, Wait: wait}.Pull(t.Context(), mirror.Pull{ImageRef: images.ImageRef{Repository: "app"}, Platforms: platforms})
	}

	_, err = pull(0, api.Unavailable("not scanned", nil))
	require.ErrorContains(t, err, "not scanned")
	_, err = pull(time.Hour, api.Denied("vulnerable"))
	require.ErrorContains(t, err, "vulnerable")
	done, err := pull(time.Hour, api.Unavailable("not scanned", nil))
	require.NoError(t, err)
	require.Equal(t, index.Children[1].Digest, done.Manifests[1])
	require.EqualValues(t, 2, blobs.Load(), "the configuration and the layer of one platform")
}
