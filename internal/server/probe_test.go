package server_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

func TestProbesDoNotGrowTheRegistry(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	more := loginsOf(t, "alice") + "policy: {quotas: [{name: a, prefix: check, bytes: 8MiB}]}"
	r := configFile{more: more}.start(t)
	base, err := url.Parse(r.url)
	require.NoError(t, err)
	store := servertest.Images(t, r.Storage())
	probes := 100
	if testing.Short() {
		probes = 4
	}
	opt := probe.Options{Repository: "check", Tag: "probe", User: "alice", Password: secrettest.Password("alice")}
	for done := 1; done <= probes; done++ {
		require.Empty(t, probe.Run(t.Context(), base, http.DefaultTransport, opt).Error)
		usage, err := store.Usage(t.Context(), "check", probes)
		require.NoError(t, err)
		require.Equal(t, min(done, 2), usage.Manifests)
	}
	blobs := 0
	require.NoError(t, store.EachBlobRecord(t.Context(), func(digest.Digest, *format.Record) error {
		blobs++
		return nil
	}))
	require.Equal(t, 2, blobs)
}
