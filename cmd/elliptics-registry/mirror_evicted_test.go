package main

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The backup omits mirrored images, so a mirrored layer is evicted only if a pushed image shares
// it. The mirror must serve it before, during, and after that eviction.
func TestMirrorServesWhileItsLayerIsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	shared := string(imagestest.Random(17<<20, 1)) // larger than bucket.local
	other := string(imagestest.Random(clitest.EvictedLayerSize, 2))
	var base, tool v1.Descriptor
	address := clitest.Upstream(t, func(p *clitest.Pusher) {
		base = p.Image("library/base", "1", "", shared, nil)
		tool = p.Image("library/tool", "1", "", other, nil)
	})
	fake := s3test.NewServer(t)
	var readBucket atomic.Bool
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if clitest.IsBlobRequest(r, http.MethodGet) {
			readBucket.Store(true)
		}
		return false
	})
	s := clitest.NewSite(t, servertest.BucketSection(fake.Options)+fmt.Sprintf("mirror: {registries: [{name: docker.io, url: '%s'}]}\n", address))
	s.Configure("bucket: {", "bucket: {local: 16MiB, ")
	p := s.Serve()

	s.RequireImage("docker.io/library/base:1", base, shared)
	p.Image("shop/app", "1", "anna", shared, nil)
	s.Run(0, "bucket sync")
	for deadline := time.Now().Add(4 * clitest.WaitTimeout); ; time.Sleep(500 * time.Millisecond) {
		s.RequireImage("docker.io/library/base:1", base, shared)
		counts, err := evict.Count(t.Context(), p.Store)
		require.NoError(t, err)
		if counts.Blobs > 0 {
			break
		}
		require.True(t, time.Now().Before(deadline), "the layer was not evicted")
	}
	s.RequireImage("docker.io/library/base:1", base, shared)
	s.RequireImage("docker.io/library/tool:1", tool, other)
	require.True(t, readBucket.Load(), "the mirror must read the evicted layer from the bucket")
}
