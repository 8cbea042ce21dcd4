package follow_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

func TestLargeLayerArrivesInRanges(t *testing.T) {
	longtest.Skip(t)
	inVirtualTime(t, false, func(t *testing.T, source, _ *site, _ *follow.Follower) {
		const size = 33 << 20
		content := imagestest.Random(size, 1)
		layer := imagestest.PutBlob(t, source.Store, "app", content)
		config := imagestest.PutBlob(t, source.Store, "app", []byte("{}"))
		imagestest.Put(t, source.Store, "app", imagestest.Image(t, config, nil, layer), "v1")
		connections := func(replicate func() *site) int {
			blob := &remotetest.SlowBlob{Content: content, Speed: 5 << 20, BreakAt: size * 9 / 10}
			source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				if strings.HasSuffix(r.URL.Path, layer.Digest.String()) {
					registry = blob
				}
				registry.ServeHTTP(w, r)
			})
			require.Equal(t, source.tags(), replicate().tags())
			require.True(t, blob.Traffic().HasBroken)
			return blob.Traffic().Peak
		}
		followAt := func(rate int64) *site {
			local := newOfflineSite(t, source.clock, false)
			pass(t, local.follow(source, func(o *follow.Options) { o.Rate = rate }))
			return local
		}
		require.Greater(t, connections(func() *site { return followAt(0) }), 2)
		require.Equal(t, 1, connections(func() *site { return followAt(100 << 20) }))
		require.Greater(t, connections(func() *site {
			target, _ := importProject(t, source, "app")
			return target
		}), 2)
	})
}
