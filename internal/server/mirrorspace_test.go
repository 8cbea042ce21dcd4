package server_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// longAgo opens the configured storage with a clock that runs behind by the given duration.
func longAgo(t *testing.T, s *config.Settings, ago time.Duration) *images.Store {
	cfg, err := s.Storage.ClientConfig(log)
	require.NoError(t, err)
	client, err := elliptics.New(cfg)
	require.NoError(t, err)
	now := func() time.Time { return time.Now().Add(-ago) }
	records, err := store.New(groups.New(client, groups.OptionsFor(s.Storage.WithDefaults())), store.Options{Now: now})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, records.Close())
		require.NoError(t, client.Close())
	})
	require.NoError(t, client.Wait(t.Context(), 1))
	old, err := images.New(records, images.Options{Now: now})
	require.NoError(t, err)
	return old
}

// A registry keeps its mirrored images within mirror.space by evicting the least recently pulled
// image. Images that were cached before the limit was set are evicted too. Pushed images are never
// evicted.
func TestMirrorSpace(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t)
	pushImage(t, upstream.url, "", "library/new", "1")
	c := ellipticstest.Start(t, 1)
	serve := func(more string) *running {
		return configFile{elliptics: onCluster(c), more: fmt.Sprintf("mirror: {%s, registries: [{name: docker.io, url: '%s', keep: 36h}]}", more, upstream.url)}.start(t)
	}
	settings := configFile{elliptics: onCluster(c)}.load(t)
	put := func(ago time.Duration, name, origin string) digest.Digest {
		old, repository := longAgo(t, settings, ago), "docker.io/library/"+name
		m, err := old.PutManifest(t.Context(), repository, images.PutManifest{
			Content: imagestest.Image(t, imagestest.PutBlob(t, old, repository, []byte("{}")), nil, imagestest.PutBlob(t, old, repository, []byte(name))),
			Tags:    []string{"1"}, Origin: origin,
		})
		require.NoError(t, err)
		return m.Digest
	}
	put(72*time.Hour, "pushed", "")
	put(48*time.Hour, "unused", "docker.io")
	put(24*time.Hour, "older", "docker.io")
	put(12*time.Hour, "newer", "docker.io")
	images := longAgo(t, settings, 0)
	here := func() (names []string) {
		for _, name := range []string{"pushed", "unused", "older", "newer", "new"} {
			if _, err := images.Tagged(t.Context(), "docker.io/library/"+name, "1"); err == nil {
				names = append(names, name)
			}
		}
		return names
	}
	r := serve("space: 1GiB")
	requireSoon(t, func() bool { return len(here()) == 3 }, "one has not been pulled for 36 hours")
	require.Equal(t, []string{"pushed", "older", "newer"}, here())
	r.stop()

	r = serve("space: 1000") // room for two images
	// If the eviction is slow, the mirror proxies the manifest, and caches it at a later pull.
	for pulls := 0; pulls < 5 && !slices.Contains(here(), "new"); pulls++ {
		anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/docker.io/library/new/manifests/1", nil)
	}
	require.Equal(t, []string{"pushed", "newer", "new"}, here())
	versions, err := images.History(t.Context(), "docker.io/library/older", "1")
	require.NoError(t, err)
	require.Equal(t, "(mirror.space)", versions[0].By)
	r.stop()
	r = serve("space: 500") // room for one image
	requireSoon(t, func() bool { return len(here()) == 2 }, "there is less space")
	require.Equal(t, []string{"pushed", "new"}, here())
	pushImage(t, r.url, "", "library/mine", "1")
	require.Equal(t, []string{"pushed", "new"}, here(), "pushes have no limit")
}

func TestLayerThatExceedsTheCacheIsANotice(t *testing.T) {
	t.Parallel()
	upstream := configFile{}.start(t)
	image := clientAs(t, upstream.url, "").Push("team/model", registrytest.Image(strings.Repeat("x", 2<<20)), "1")
	r := configFile{http: fixedPort(t), more: fmt.Sprintf("mirror: {space: 1MiB, registries: [{name: hub.test, url: %q}]}", upstream.url)}.start(t)
	pull := func() { clientAs(t, r.url, "").Pull("hub.test/team/model", "1", image) }
	pull()
	r.status().Rehearse(t, "mirror-layer-too-large", func(p problem.Problem) {
		require.Contains(t, p.Cause, "hub.test/team/model")
		require.Contains(t, p.Cause, "2.0 MiB")
		r.status().RequireHealthy(t)
		r.restartWith("space: 1MiB", "space: 8MiB")
		pull()
	})
}
