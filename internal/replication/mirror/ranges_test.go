package mirror_test

import (
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestLargeLayerArrivesInRanges(t *testing.T) {
	longtest.Skip(t)
	withService(t, "Docker Hub", func(t *testing.T, s *service) {
		const size = 33 << 20
		blob := &remotetest.Blob{Content: imagestest.Random(size, 1)}
		fake := s.registry.(*remotetest.Fake)
		fake.Content = blob
		fake.RedirectLifetime = 2 * time.Second
		link := linktest.New(linktest.Options{ConnectionRate: 2 << 20, BreakEvery: size * 9 / 10}, s.options.Dial)
		s.options.Dial = link.Dial
		cache := startCache(t, s.options)
		cache.gets(cachedApp+"/blobs/"+digest.FromBytes(blob.Content).String(), blob.Content)
		require.GreaterOrEqual(t, blob.Requests.Load(), int64(4))
		require.EqualValues(t, 1, link.Breaks())

		wrong := cache.do("GET", cachedApp+"/blobs/"+digest.FromString("another layer").String())
		require.Error(t, wrong.err)
		require.Less(t, len(wrong.body), size, "the last bytes wait for the digest")

		time.Sleep(time.Minute)
		blob.Requests.Store(0)
		cache.do("GET", cachedApp+"/blobs/"+digest.FromString("a third layer").String())
		require.LessOrEqual(t, blob.Requests.Load(), int64(3), "after a mismatch, a download keeps one connection")
	})
}
