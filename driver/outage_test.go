//go:build full

package driver_test

import (
	"bytes"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Distribution copies a layer to the group that has missed it, although no client reads the layer.
func TestDistributionCatchesAGroupUp(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	a := serve(t, c, map[string]any{"groups": "1,2,3", "checktimeout": "100ms", "chunksize": "64KiB"})
	push := func(layer []byte) {
		t.Helper()
		patched := a.do("PATCH", a.begin("app"), bytes.NewReader(layer))
		require.Equal(t, http.StatusCreated, a.finish(patched.Header.Get("Location"), digest.FromBytes(layer)))
	}
	push(random(1, 100))
	c.Stop(2)
	layer := random(2, 512<<10)
	push(layer)
	c.Restart(2)

	// This driver reads only group 3, so it cannot repair that group.
	third := openNodes(t, c.Remotes()[2:], map[string]any{"groups": "3"})
	hex := digest.FromBytes(layer).Encoded()
	require.Eventually(t, func() bool {
		got, err := third.GetContent(t.Context(), "/docker/registry/v2/blobs/sha256/"+hex[:2]+"/"+hex+"/data")
		return err == nil && bytes.Equal(layer, got)
	}, 3*time.Minute, time.Second)
}
