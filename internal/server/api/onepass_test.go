package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/blobcache"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// evictedLayer is a registry whose only layer is evicted, and the bucket that holds that layer.
type evictedLayer struct {
	s3.Client
	content  []byte
	handler  *Handler
	path     string
	requests atomic.Int64 // to the bucket
}

func (l *evictedLayer) Get(_ context.Context, _ string, offset, length int64) (io.ReadCloser, int64, error) {
	l.requests.Add(1)
	return io.NopCloser(bytes.NewReader(l.content[offset : offset+length])), int64(len(l.content)), nil
}

func newEvictedLayer(t *testing.T, size int, cacheSize int64) *evictedLayer {
	stored := imagestest.Open(t, kvtest.NewMem(1), store.Options{}, images.Options{})
	cache, err := blobcache.New(t.TempDir(), cacheSize)
	require.NoError(t, err)
	t.Cleanup(cache.Close)
	l := &evictedLayer{content: make([]byte, size), handler: New(stored, Options{Secret: []byte("a secret of the test that is long")})}
	evict.Attach(stored, layout.New(l), cache)

	_, _ = rand.NewChaCha8([32]byte{}).Read(l.content)
	d := digest.FromBytes(l.content)
	l.path = "/v2/app/blobs/" + d.String()
	_, err = stored.PutBlob(t.Context(), "app", bytes.NewReader(l.content), d, "")
	require.NoError(t, err)
	rec, err := stored.BlobRecord(t.Context(), d)
	require.NoError(t, err)
	_, err = stored.EvictBlob(t.Context(), rec, "object")
	require.NoError(t, err)
	return l
}

// pull requests ranges, or the whole layer if there are none. It checks the response, and returns
// the number of requests to the bucket.
func (l *evictedLayer) pull(t *testing.T, spans ...span) int64 {
	t.Helper()
	var ranges []string
	for _, s := range spans {
		ranges = append(ranges, fmt.Sprintf("%d-%d", s.start, s.start+s.length-1))
	}
	r, w := httptest.NewRequest(http.MethodGet, l.path, nil), httptest.NewRecorder()
	if len(spans) > 0 {
		r.Header.Set("Range", "bytes="+strings.Join(ranges, ","))
	}
	l.handler.ServeHTTP(w, r)
	require.Equal(t, fmt.Sprint(w.Body.Len()), w.Header().Get("Content-Length"))
	if len(spans) == 0 {
		require.True(t, bytes.Equal(l.content, w.Body.Bytes()))
		return l.requests.Swap(0)
	}
	_, parameters, err := mime.ParseMediaType(w.Header().Get("Content-Type"))
	require.NoError(t, err)
	parts := multipart.NewReader(w.Body, parameters["boundary"])
	for _, s := range spans {
		part, err := parts.NextPart()
		require.NoError(t, err)
		got, err := io.ReadAll(part)
		require.NoError(t, err)
		require.True(t, bytes.Equal(l.content[s.start:s.start+s.length], got), "%v", s)
	}
	_, err = parts.NextPart()
	require.ErrorIs(t, err, io.EOF)
	return l.requests.Swap(0)
}

// randomSpans returns ascending ranges, which may touch each other and both ends of the blob.
func randomSpans(r *rand.Rand, n, size int64) (spans []span) {
	step := size / n
	for start := int64(0); start+step <= size; start += step {
		skipped := r.Int64N(2) * r.Int64N(step)
		spans = append(spans, span{start + skipped, max(1, step-skipped-r.Int64N(2)*r.Int64N(step))})
	}
	return spans
}

func TestPartialPullOfAnEvictedLayer(t *testing.T) {
	t.Parallel()
	const size = 5 << 20
	r := rand.New(rand.NewPCG(1, 0))
	uncached := newEvictedLayer(t, size, 0)
	whole := uncached.pull(t)
	for _, n := range []int64{2, 64, 500} {
		require.Equal(t, whole, uncached.pull(t, randomSpans(r, n, size)...), "%d ranges", n)
	}
	require.EqualValues(t, 3, uncached.pull(t, span{100, 10}, span{0, 10}, span{5, 10}), "unordered ranges are read separately")

	cached := newEvictedLayer(t, size, size)
	require.LessOrEqual(t, cached.pull(t, randomSpans(r, 500, size/4)...), int64(wholeSpeedup))
	require.Zero(t, cached.pull(t, randomSpans(r, 500, size)...), "the first partial pull has filled the cache")
}

func TestSparseRangesAreReadSeparately(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 0))
	require.False(t, isFasterInOnePass([]span{{0, 100}, {50 << 20, 100}}, 100<<20))
	clustered := randomSpans(r, 500, 1<<20)
	require.True(t, isFasterInOnePass(clustered, 100<<20))
	require.False(t, isFasterInOnePass(clustered, 1<<30), "the client would wait for too long without data")
}
