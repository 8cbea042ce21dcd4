package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestBlockOfAFile(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "single", "")[0]
	source.Restart(func(config string) string { return strings.Replace(config, "http: {", "http: {deltas: true, ", 1) })
	source.Await("/readyz")
	c := source.API()
	base, leak := registrytest.Layer(registrytest.Tar("os", "linux")), registrytest.Layer(registrytest.Tar("app/.env", "password=s3cr3t"))
	bad := c.Push("app", registrytest.ImageFor("amd64", base, leak), "bad")
	good := c.Push("app", registrytest.ImageFor("amd64", base), "good")
	follower := clitest.StartSite(t, "single", fmt.Sprintf(`follow: [{name: hq, url: %q, check: 100ms}]`, source.Base))[0]
	awaitPullStatus(t, follower, "bad", http.StatusOK)
	awaitPullStatus(t, follower, "good", http.StatusOK)
	clitest.Await(t, "the files", func() bool {
		return c.Status("GET", "/ui/files/app:bad", "Accept", "application/json") == http.StatusOK
	})
	page := c.Expect(http.StatusOK, "GET", "/ui/files/app:bad?q=env", nil, "Accept", "text/html").Text()
	require.Regexp(t, `Block this file.* --file /(<wbr>)?app`, page)

	clitest.Run(t, "block", "add", source.Base, "app:bad", "--file", "/app/.env", "--dry-run").ExpectError(t, cli.StatusUsage, "only on the server")
	preview := source.Run(cli.StatusUsage, "block", "add", "app:bad", "--file", "/app/.env", "--reason", "INC-18")
	require.Regexp(t, `(?s)`+string(leak.Digest)+`  /app/.env.*tagged bad`, preview.Out)
	source.Run(0, "block", "add", "app:bad", "--file", "/app/.env", "--reason", "INC-18", "--yes")
	require.Regexp(t, `1 layer .* INC-18`, source.Run(0, "block", "list").Out)

	blob := "/v2/app/blobs/" + string(leak.Digest)
	for _, site := range []*clitest.Member{source, follower} {
		awaitPullStatus(t, site, "bad", http.StatusForbidden)
		c := site.API()
		c.Expect(http.StatusNotFound, "HEAD", blob, nil)
		for _, path := range []string{blob, "/ui/files/app:bad", "/ui/file/app@" + string(leak.Digest), "/ui/download/app:bad"} {
			require.Contains(t, c.Expect(http.StatusForbidden, "GET", path, nil, "Range", "bytes=0-9", "Accept", "application/json").Text(), "INC-18", path)
		}
		c.Pull("app", "good", good)
	}
	for _, pair := range []string{string(base.Digest + "/" + leak.Digest), string(leak.Digest + "/" + base.Digest)} {
		require.Contains(t, c.Expect(http.StatusForbidden, "GET", "/v2/app/_elliptics/follow/delta/"+pair, nil).Text(), "INC-18")
	}
	upload := c.Expect(http.StatusAccepted, "POST", "/v2/other/blobs/uploads/?from=app&mount="+string(leak.Digest), nil).Header.Get("Location")
	c.Expect(http.StatusForbidden, "PUT", upload+"&digest="+string(leak.Digest), leak.Content)
	c.Expect(http.StatusNotFound, "GET", upload, nil)
	require.ErrorContains(t, c.TryPush("other", bad), "the layer is blocked in this registry: INC-18")

	clitest.MustRun(t, "block", "rm", source.Base, string(leak.Digest))
	for _, site := range []*clitest.Member{source, follower} {
		awaitPullStatus(t, site, "bad", http.StatusOK)
		site.API().Pull("app", "bad", bad)
	}
}
