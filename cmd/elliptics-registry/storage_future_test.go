package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// manifestOf returns an image manifest whose configuration is {}.
func manifestOf(n string) []byte {
	m := registrytest.ManifestOf(registrytest.Config("{}").Descriptor)
	m.Annotations = map[string]string{"n": n}
	return registrytest.JSON(clitest.OciImage, m).Content
}

// pushAhead stores an image with timestamps from a clock that runs ahead.
func pushAhead(t *testing.T, dir string, ahead time.Duration) {
	t.Helper()
	now := func() time.Time { return time.Now().Add(ahead) }
	clitest.WithImageStore(t, dir, now, nil, func(store *images.Store) {
		p := &clitest.Pusher{T: t, Store: store}
		p.Blob("r", "{}")
		p.Blob("r", strings.Repeat("layer", 50_000))
		p.Put("r", "v", "", json.RawMessage(manifestOf("ahead")))
	})
}

// serveOn runs a registry on a data directory and calls f with a client.
func serveOn(t *testing.T, dir string, f func(registrytest.Client)) {
	t.Helper()
	settings := servertest.Default(t, dir)
	settings.Config.Log.AccessLog.Disabled = true
	server := servertest.Start(t, settings)
	defer server.Stop()
	defer http.DefaultClient.CloseIdleConnections()
	f(registrytest.New(t, "http://"+server.Addr().String()))
}

// A registry wrote data while its clock was a year ahead. After the clock is corrected, the data is
// still served, and an attempt to change it fails with an error that names the remedy. The test
// then applies that remedy.
func TestRewriteFuture(t *testing.T) {
	dir := clitest.MakeStore(t)
	pushAhead(t, dir, 365*24*time.Hour+time.Hour)
	serveOn(t, dir, func(c registrytest.Client) {
		c.Expect(http.StatusOK, "GET", "/v2/r/manifests/v", nil)
		body := c.Expect(http.StatusServiceUnavailable, "PUT", "/v2/r/manifests/v", manifestOf("now"), "Content-Type", clitest.OciImage).Text()
		require.Contains(t, body, "tag:r:v was written 365 days ahead of this registry's clock")
		require.Contains(t, body, "fsck --rewrite-future")
		require.Contains(t, clitest.MustFail(t, "fsck", "--rewrite-future", "--data", dir), "all registries must be stopped")
	})
	out := clitest.Run(t, "fsck", "--data", dir).Expect(t, cli.StatusProblems).Text()
	require.Contains(t, out, "record from the future tag:r:v (written at ")
	require.Contains(t, out, "fsck --rewrite-future")
	for _, flag := range []string{"--repair", "--dry-run", "--digests"} {
		clitest.Run(t, "fsck", "--rewrite-future", flag, "--data", dir).Expect(t, cli.StatusUsage)
	}
	require.Contains(t, clitest.MustRun(t, "fsck", "--rewrite-future", "--data", dir).Out, "tag:r:v: repaired")
	clitest.MustRun(t, "fsck", "--data", dir)
	serveOn(t, dir, func(c registrytest.Client) {
		c.Expect(http.StatusCreated, "PUT", "/v2/r/manifests/v", manifestOf("now"), "Content-Type", clitest.OciImage)
	})
	require.Contains(t, clitest.MustRun(t, "fsck", "--rewrite-future", "--data", dir).Out, "nothing found")
}
