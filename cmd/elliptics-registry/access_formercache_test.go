package main

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestCheckAccessKnowsWhatWasCachedAsPrivate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	upstream := clitest.NewSite(t, "")
	require.NoError(t, upstream.Start())
	upstream.API().Push("app", registrytest.Image("layer"), "1")
	mirror := fmt.Sprintf("mirror: {registries: [{name: r.example, url: %q, username: u, password: p, private: [app]}]}\n", upstream.Base)
	cache := clitest.NewSite(t, mirror+"policy: {access: [{name: open, repositories: ['**', r.example/app], pull: [anonymous]}]}\n")
	require.NoError(t, cache.Start())
	cache.API().Expect(http.StatusOK, "GET", "/v2/r.example/app/manifests/1", nil)
	cache.Stop()

	mayPull := func(repository string) bool {
		var permissions []accesscmd.Permission
		cache.JSON(0, "check-access anonymous "+repository, &permissions)
		return permissions[0].Allowed
	}
	cache.Configure(mirror, "")
	require.True(t, mayPull("r.example/app"))
	cache.Configure(", r.example/app", "")
	require.False(t, mayPull("r.example/app"))
	require.True(t, mayPull("r.example/other"))
}
