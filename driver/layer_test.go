//go:build full

package driver_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

// Distribution copies each resumed upload, but every chunk is written to each group only once.
func TestLayerIsWrittenOnce(t *testing.T) {
	const chunks = 8
	s := newSite(t, newHost(t), 1, 2, 3)
	var writes atomic.Int32
	s.groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == "write" && strings.HasPrefix(key, "chunk:") {
			writes.Add(1)
		}
		return nil, nil
	}, nil)
	layer := random(1, chunks<<16+100)
	s.serving(func() {
		require.True(t, s.pushBlob("app", layer, 1))
		require.Equal(t, layer, s.get("/v2/app/blobs/"+digest.FromBytes(layer).String()).Body.Bytes())
	})
	require.EqualValues(t, 3*chunks, writes.Load())
}
