//go:build e2e

package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Copying an image of 1 GiB writes less than 1 MiB.
func TestCopyWritesNoLayer(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	written := func() (n int64) {
		counters := filetest.Read(t, fmt.Sprintf("/proc/%d/io", p.cmd.Process.Pid))
		_, err := fmt.Sscanf(counters, "rchar: %d\nwchar: %d", new(int64), &n)
		require.NoError(t, err)
		return n
	}
	document := registrytest.ManifestOf(p.api(t).PushBlob("staging", registrytest.Config("{}")))
	content := make([]byte, 64<<20)
	for range 16 {
		_, _ = rand.Read(content) // never fails
		document.Layers = append(document.Layers, p.api(t).PushBlob("staging", registrytest.Layer(content)))
	}
	require.NoError(t, p.api(t).TryPutManifest("staging", "1", registrytest.JSON(document.MediaType, document)))
	before := written()
	require.Greater(t, before, int64(1<<30), "the counter includes layers")

	must(t, nil, "elliptics-registry", "copy", p.url(""), "staging:1", "release")
	t.Logf("the copy has written %d bytes", written()-before)
	require.Less(t, written()-before, int64(1<<20))
	last := p.api(t).Expect(http.StatusOK, http.MethodGet, "/v2/release/blobs/"+string(document.Layers[15].Digest), nil)
	require.Equal(t, document.Layers[15].Digest, digest.FromBytes(last.Content))
}
