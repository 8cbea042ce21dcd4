package main

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// The backup omits mirrored images, so a mirrored layer is evicted only if a pushed image shares
// it. The mirror must serve it before, during, and after that eviction.
func TestMirrorServesWhileItsLayerIsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	shared := string(imagestest.Random(17<<20, 1)) // larger than bucket.local
	other := string(imagestest.Random(evictedLayerSize, 2))
	var base, tool v1.Descriptor
	address := upstream(t, func(p *pusher) {
		base = p.image("library/base", "1", "", shared, nil)
		tool = p.image("library/tool", "1", "", other, nil)
	})
	fake := s3test.NewServer(t)
	var readBucket atomic.Bool
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if isBlobRequest(r, http.MethodGet) {
			readBucket.Store(true)
		}
		return false
	})
	s := newSite(t, servertest.BucketSection(fake.Options)+fmt.Sprintf("mirror: {registries: [{name: docker.io, url: '%s'}]}\n", address))
	s.configure("bucket: {", "bucket: {local: 16MiB, ")
	p := s.serve()

	s.requireImage("docker.io/library/base:1", base, shared)
	p.image("shop/app", "1", "anna", shared, nil)
	s.run(0, "bucket sync")
	for deadline := time.Now().Add(4 * waitTimeout); ; time.Sleep(500 * time.Millisecond) {
		s.requireImage("docker.io/library/base:1", base, shared)
		counts, err := evict.Count(t.Context(), p.store)
		require.NoError(t, err)
		if counts.Blobs > 0 {
			break
		}
		require.True(t, time.Now().Before(deadline), "the layer was not evicted")
	}
	s.requireImage("docker.io/library/base:1", base, shared)
	s.requireImage("docker.io/library/tool:1", tool, other)
	require.True(t, readBucket.Load(), "the mirror must read the evicted layer from the bucket")
}
