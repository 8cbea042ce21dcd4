package mirror_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A pull under any name of a cached image counts as a use, so eviction picks the image that is not
// being pulled.
func TestPullsOfTheCacheCount(t *testing.T) {
	for _, pull := range []string{"docker.io/library/kept/manifests/1", "docker.io/kept/manifests/1", "library/kept/manifests/1?ns=docker.io", "kept/manifests/1?ns=docker.io"} {
		t.Run(pull, func(t *testing.T) {
			hub := newOrigin(t)
			for _, name := range []string{"kept", "unused", "new"} {
				hub.image(t, "library/"+name+":1", []byte(name))
			}
			var hours atomic.Int64
			now := func() time.Time { return time.Unix(1_700_000_000, 0).Add(time.Duration(hours.Load()) * time.Hour) }
			kept := imagestest.Open(t, kvtest.NewMem(1), store.Options{Now: now}, images.Options{})
			image, err := hub.Tagged(t.Context(), "library/kept", "1")
			require.NoError(t, err)
			space := mirrorcache.New(kept, mirrorcache.Options{Space: 5 * image.Size / 2})
			registries, err := mirror.NewRegistries(kept, []mirror.Registry{named("docker.io", hub, func(r *mirror.Registry) { r.Space = space })})
			require.NoError(t, err)
			t.Cleanup(registries.Close)
			s := serveRegistries(t, kept, registries)
			get := func(path string) {
				require.Equal(t, http.StatusOK, s.do("GET", path).StatusCode, path)
				hours.Add(1)
			}

			get("docker.io/library/kept/manifests/1")
			get("docker.io/library/unused/manifests/1")
			stop := space.Start()
			get(pull)
			stop() // stopping stores the pull times
			get("docker.io/library/new/manifests/1")
			_, err = kept.Tagged(t.Context(), "docker.io/library/kept", "1")
			require.NoError(t, err)
			_, err = kept.Tagged(t.Context(), "docker.io/library/unused", "1")
			require.ErrorIs(t, err, images.ErrManifestUnknown)

			require.NoError(t, kept.StorePulls(t.Context()))
			o, err := kept.Overview(t.Context(), "docker.io/library/kept")
			require.NoError(t, err)
			require.False(t, o.Pulled.IsZero(), "a rule of retention knows it, too")
		})
	}
}
