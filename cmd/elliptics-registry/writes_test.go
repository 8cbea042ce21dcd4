package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// "check-access" warns about a push exactly if the server refuses it.
func TestCheckAccessAgreesWithServer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "embedded", "")[0]
	source.PushTag("v1", http.StatusCreated)
	site := clitest.StartSite(t, "embedded", fmt.Sprintf(`follow: [{name: hq, url: %q, check: 100ms, repositories: ["shop/**"]}]
mirror: {registries: [{name: vendor.test, url: %[1]q, repositories: ["shop/*"]}]}
`, source.Base))[0]
	site.Await("/v2/shop/app/manifests/v1")
	proxy := clitest.StartSite(t, "embedded", fmt.Sprintf("proxy: {remoteurl: %q}\n", source.Base))[0]
	for _, c := range []struct {
		registry   *clitest.Member
		repository string
		status     int
	}{
		{site, "own/app", http.StatusCreated},
		{site, "vendor.test", http.StatusCreated},
		{site, "shop/app", http.StatusForbidden},
		{site, "vendor.test/shop/app", http.StatusForbidden},
		{site, "vendor.test/unlisted", http.StatusForbidden},
		{proxy, "shop/app", http.StatusMethodNotAllowed},
	} {
		c.registry.API().Expect(c.status, "PUT", "/v2/"+c.repository+"/manifests/new", registrytest.EmptyIndex("new").Content, "Content-Type", clitest.OciIndex)
		r := clitest.MustRun(t, "check-access", "anonymous", c.repository, "--config", c.registry.Config)
		require.Equal(t, c.status != http.StatusCreated, strings.Contains(r.ErrOut, "push is refused for everyone"), "%s: %s", c.repository, r.ErrOut)
	}
}

func TestProxyModeAcceptsReports(t *testing.T) {
	t.Parallel()
	proxy := clitest.StartSite(t, "embedded", fmt.Sprintf("proxy: {remoteurl: 'http://%s', aliases: [vendor.test]}\n", porttest.Address(t)))[0]
	names := strings.TrimPrefix(proxy.Base, "http://") + "/shop/app:1\nvendor.test/shop/app:2\nother.test/shop/app:3\n"
	input := filetest.Temp(t, "images", names)

	r := clitest.Run(t, "running", "report", proxy.Base, "production", "--file", input)
	require.Contains(t, r.Out, "2 references of this registry, and 1 of other registries (other.test)", r.ErrOut)
	r = clitest.Run(t, "running", "rm", proxy.Base, "production", "--json")
	require.JSONEq(t, `{"environment": "production", "images": 2}`, r.Out, r.ErrOut)
}
