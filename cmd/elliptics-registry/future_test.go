package main

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

const imageOf = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",` +
	`"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"%d","size":2},"layers":[],"annotations":{"n":"%n"}}`

// manifestOf returns an image manifest whose configuration is {}.
func manifestOf(n string) []byte {
	b := bytes.ReplaceAll([]byte(imageOf), []byte("%d"), []byte(digest.FromString("{}")))
	return bytes.ReplaceAll(b, []byte("%n"), []byte(n))
}

// pushAhead stores an image with timestamps from a clock that runs ahead.
func pushAhead(t *testing.T, p config.Parameters, ahead time.Duration) {
	t.Helper()
	now := func() time.Time { return time.Now().Add(ahead) }
	s, err := backend.Open(t.Context(), p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	require.NoError(t, s.WaitForTool(t.Context()))
	fs, err := store.New(groups.New(s.Client, groups.OptionsFor(p.Driver)), store.Options{Now: now})
	require.NoError(t, err)
	defer fs.Close()
	store, err := images.New(fs, images.Options{Now: now})
	require.NoError(t, err)
	for _, blob := range []string{"{}", string(bytes.Repeat([]byte("layer"), 50_000))} {
		_, err = store.PutBlob(t.Context(), "r", bytes.NewReader([]byte(blob)), digest.FromString(blob), "")
		require.NoError(t, err)
	}
	_, err = store.PutManifest(t.Context(), "r", images.PutManifest{Content: manifestOf("ahead"), Tags: []string{"v"}})
	require.NoError(t, err)
}

// serveOn runs a registry on a data directory and calls f with its URL.
func serveOn(t *testing.T, dir string, f func(url string)) {
	t.Helper()
	settings, err := config.Default(dir)
	require.NoError(t, err)
	settings.Config.HTTP.Addr = "127.0.0.1:0"
	settings.Config.Log.AccessLog.Disabled = true
	ctx, stop := context.WithCancel(t.Context())
	server, err := server.New(ctx, settings, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx) }()
	defer func() {
		http.DefaultClient.CloseIdleConnections()
		stop()
		require.NoError(t, <-ended)
	}()
	f("http://" + server.Addr().String())
}

func put(t *testing.T, url string, body []byte) (int, string) {
	t.Helper()
	r := registrytest.New(t, "").Do(http.MethodPut, url, body, "Content-Type", ociImage)
	return r.StatusCode, r.Text()
}

// A registry wrote data while its clock was a year ahead. After the clock is corrected, the data is
// still served, and an attempt to change it fails with an error that names the remedy. The test
// then applies that remedy.
func TestRewriteFuture(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	settings, err := config.Default(dir)
	require.NoError(t, err)
	newStore(t, settings.Storage)
	pushAhead(t, settings.Storage, 365*24*time.Hour+time.Hour)
	serveOn(t, dir, func(url string) {
		resp, err := http.Get(url + "/v2/r/manifests/v")
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, http.StatusOK, resp.StatusCode)
		status, body := put(t, url+"/v2/r/manifests/v", manifestOf("now"))
		require.Equal(t, http.StatusServiceUnavailable, status, "%s", body)
		require.Contains(t, body, "tag:r:v was written 365 days ahead of this registry's clock")
		require.Contains(t, body, "fsck --rewrite-future")
		_, err = output("fsck", "--rewrite-future", "--data", dir)
		require.ErrorContains(t, err, "all registries must be stopped")
	})
	out, err := output("fsck", "--data", dir)
	require.Equal(t, cli.StatusProblems, cli.ExitStatus(err), "%v", err)
	require.Contains(t, out, "record from the future tag:r:v (written at ")
	require.Contains(t, out, "fsck --rewrite-future")
	for _, flag := range []string{"--repair", "--dry-run", "--digests"} {
		_, err = output("fsck", "--rewrite-future", flag, "--data", dir)
		require.Equal(t, cli.StatusUsage, cli.ExitStatus(err), flag)
	}
	out, err = output("fsck", "--rewrite-future", "--data", dir)
	require.NoError(t, err, "%s", out)
	require.Contains(t, out, "tag:r:v: repaired")
	out, err = output("fsck", "--data", dir)
	require.NoError(t, err, "%s", out)
	serveOn(t, dir, func(url string) {
		status, body := put(t, url+"/v2/r/manifests/v", manifestOf("now"))
		require.Equal(t, http.StatusCreated, status, "%s", body)
	})
	out, err = output("fsck", "--rewrite-future", "--data", dir)
	require.NoError(t, err)
	require.Contains(t, out, "nothing found")
}
