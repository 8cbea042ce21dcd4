package mirror_test

import (
	"flag"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

func TestLargeLayerArrivesInRanges(t *testing.T) {
	longtest.Skip(t)
	withService(t, "Docker Hub", func(t *testing.T, s *service) {
		const size = 33 << 20
		blob := &remotetest.SlowBlob{Content: imagestest.Random(size, 1), Speed: 2 << 20, BreakAt: size * 9 / 10}
		fake := s.registry.(*remotetest.Fake)
		fake.Content = blob
		fake.RedirectLifetime = 2 * time.Second
		cache := startCache(t, s.options)
		cache.gets(cachedApp+"/blobs/"+digest.FromBytes(blob.Content).String(), blob.Content)
		require.GreaterOrEqual(t, blob.Traffic().Peak, 4)
		require.True(t, blob.Traffic().HasBroken)

		wrong := cache.do("GET", cachedApp+"/blobs/"+digest.FromString("another layer").String())
		require.Error(t, wrong.err)
		require.Less(t, len(wrong.body), size, "the last bytes wait for the digest")
	})
}

var connectionLimit = flag.Int64("connection-limit", 2, "the speed of each upstream connection in BenchmarkColdLayer, in `MiB/s`")

// BenchmarkColdLayer pulls a layer of 256 MiB from an upstream that limits each connection and
// answers after 50 ms: directly, and through an empty cache that stores in memory.
func BenchmarkColdLayer(b *testing.B) {
	blob := &remotetest.SlowBlob{Content: imagestest.Random(256<<20, 1), Speed: *connectionLimit << 20}
	path := "/v2/app/blobs/" + digest.FromBytes(blob.Content).String()
	upstream := httptest.NewServer(&remotetest.Fake{Product: remotetest.Product{NoLogin: true}, Public: true, Content: blob, Latency: 50 * time.Millisecond})
	b.Cleanup(upstream.Close)
	pull := func(b *testing.B, registry func() string) {
		for b.Loop() {
			resp, err := http.Get(registry() + path)
			require.NoError(b, err)
			n, err := io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			require.NoError(b, err)
			require.EqualValues(b, len(blob.Content), n)
		}
		speed := float64(b.N*len(blob.Content)) / b.Elapsed().Seconds()
		b.ReportMetric(speed/(1<<20), "MiB/s")
		b.ReportMetric(speed/float64(blob.Speed), "x-limit")
	}
	b.Run("direct", func(b *testing.B) { pull(b, func() string { return upstream.URL }) })
	b.Run("cache", func(b *testing.B) { pull(b, func() string { return newMirror(b, upstream.URL).url }) })
}
