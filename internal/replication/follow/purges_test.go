package follow_test

import (
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func (s *site) purge(repository string, d digest.Digest) {
	_, err := gc.New(s.Store, gc.Options{}).Purge(s.t.Context(), gc.Purge{Repository: repository, Digest: d, By: images.ByPurge})
	require.NoError(s.t, err)
}

func (s *site) refusesLayer(repository string, d digest.Digest) bool {
	l, err := s.StoredDenylist(s.t.Context())
	require.NoError(s.t, err)
	return l.OfLayer(denylist.Place{Repository: repository}, d) != nil
}

func TestFollowerRefusesWhatTheSourceHasPurged(t *testing.T) {
	source, middle := twoSites(t)
	last := newSite(t, source.clock, false)
	base, secret := registrytest.Layer("base"), registrytest.Layer("secret")
	image := registrytest.ImageFor("amd64", base, secret)
	leak := source.pushManifest("app", image, "leak")
	good := source.pushManifest("app", registrytest.ImageFor("amd64", base), "good")
	source.pushManifest("other", image, "leak")
	first, second := middle.follow(source, keepsDeleted), last.follow(middle, keepsDeleted)
	requireRefused := func(want bool) {
		t.Helper()
		first.Pass(t.Context())
		second.Pass(t.Context())
		for _, s := range []*site{middle, last} {
			require.Equal(t, []bool{want, want}, []bool{s.refuses("app", leak), s.refusesLayer("app", secret.Digest)})
			require.True(t, s.has("app", leak.Digest))
			require.False(t, s.refuses("app", good) || s.refusesLayer("app", base.Digest))
			require.False(t, s.refuses("other", leak) || s.refusesLayer("other", secret.Digest))
		}
	}
	requireRefused(false)
	source.purge("app", leak.Digest)
	requireRefused(true)

	// A source that has lost its records ends nothing.
	disk := source.backup()
	source.mount(imagestest.NewMemStore(1))
	source.block(source.push("app", "unrelated"))
	first.Pass(t.Context())
	require.True(t, middle.refuses("app", leak))

	source.mount(disk)
	source.pushManifest("app", image, "again")
	first = middle.follow(source, keepsDeleted)
	requireRefused(false)
}

func TestPurgedLayerOfAServedImageIsADifference(t *testing.T) {
	source, local := twoSites(t)
	secret := registrytest.Layer("secret")
	leak := source.pushManifest("app", registrytest.ImageFor("amd64", secret), "leak")
	older := source.pushManifest("app", registrytest.ImageFor("arm64", secret), "older")
	source.push("app", "good")
	f := local.follow(source, keepsDeleted)
	pass(t, f)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), source.Store, "app", older.Digest, "alice"))
	_, err := gc.New(source.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "app", Digest: older.Digest, By: "(eviction)"})
	require.NoError(t, err)
	source.purge("app", leak.Digest)
	source.purge("app", secret.Digest)

	require.Contains(t, fmt.Sprint(f.Pass(t.Context()).Details), "still served here; purge them here too: app@"+string(older.Digest))
	require.True(t, local.refuses("app", leak))
	require.False(t, local.refusesLayer("app", secret.Digest))

	local.block(older)
	require.NotContains(t, fmt.Sprint(f.Pass(t.Context()).Details), "still served here")
	require.True(t, local.refusesLayer("app", secret.Digest))
}
