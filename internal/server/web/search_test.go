package web

import (
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestSearchSaysWhatIsInUse(t *testing.T) {
	s := newSite(t)
	running := s.image("shop/web", "ci", amd64, nil, nil)
	other := s.image("shop/web", "ci", arm64, nil, nil)
	index := s.put("shop/web", registrytest.IndexOf(running, other), "ci", "1").Digest
	pulledIndex := s.put("shop/api", registrytest.IndexOf(s.image("shop/api", "ci", amd64, nil, nil)), "ci", "1").Digest
	idle := s.pushVersion("shop/web", "idle", "2")
	s.images.Pulled("shop/web", running.Digest)
	require.NoError(t, s.images.StorePulls(t.Context()))
	s.images.Pulled("shop/api", pulledIndex)
	s.run("frankfurt", "shop/web@"+string(running.Digest))

	type use struct{ isPulled, runs bool }
	find := func(repository string, d digest.Digest) use {
		var v SearchPage
		s.view("/ui/search?wait=1&q="+string(d), &v)
		for _, hit := range v.Hits {
			if hit.Repository == repository && hit.Digest == d {
				return use{!hit.Pulled.IsZero(), len(hit.Environments) == 1 && hit.Environments[0] == "frankfurt"}
			}
		}
		require.FailNow(t, "no hit", "%s@%s", repository, d)
		return use{}
	}
	require.Equal(t, use{true, true}, find("shop/web", running.Digest))
	require.Equal(t, use{true, true}, find("shop/web", index))
	require.Equal(t, use{}, find("shop/web", other.Digest))
	require.Equal(t, use{}, find("shop/web", idle))
	require.Equal(t, use{isPulled: true}, find("shop/api", s.image("shop/api", "ci", amd64, nil, nil).Digest))
	require.Contains(t, s.expect(http.StatusOK, "/ui/search?q=shop/web:1"), "Runs in frankfurt")

	s.people.viewer = access.Viewer{Users: true, May: func(string, string) bool { return true }}
	require.Equal(t, use{isPulled: true}, find("shop/web", running.Digest))
}
