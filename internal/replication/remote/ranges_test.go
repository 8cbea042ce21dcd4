package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const testRange = 32 << 10

var (
	// perConnection is a link on which each connection delivers a range per second.
	perConnection = linktest.Options{ConnectionRate: testRange}
	// sharedLink is a link on which all connections together deliver a range in two seconds.
	sharedLink = linktest.Options{Rate: testRange / 2, RoundTrip: 20 * time.Millisecond}
)

func newBlob(size int) *remotetest.Blob { return &remotetest.Blob{Content: kvtest.Random(size, 1)} }

// rangedEndpoint connects to upstream over a link that limits each connection.
func rangedEndpoint(t *testing.T, upstream http.Handler, buffers int64) *Endpoint {
	return endpointBehind(t, linktest.Serve(t, perConnection, upstream), buffers)
}

// endpointBehind returns an Endpoint with small ranges. The test fails unless every buffer is
// returned, and synctest fails it if a goroutine is left.
func endpointBehind(t *testing.T, link *linktest.Link, buffers int64) *Endpoint {
	u, err := NewEndpoint(EndpointOptions{
		URL: linktest.URL, Dial: link.Dial,
		Credentials: func(context.Context, bool) (string, string, error) { return remotetest.User, remotetest.Password, nil },
	})
	require.NoError(t, err)
	u.buffers = newRangeBuffers(buffers, testRange)
	t.Cleanup(func() {
		assert.True(t, u.buffers.slots.TryAcquire(buffers), "a buffer was not returned")
		assert.False(t, u.link.isStepping.Load(), "a turn was not ended")
		u.Close()
	})
	return u
}

func download(ctx context.Context, u *Endpoint, offset int) (io.ReadCloser, error) {
	r, _, err := u.Download(ctx, "shop/app", digest.FromString("layer"), int64(offset))
	return r, err
}

func requireDownload(t *testing.T, u *Endpoint, want []byte) {
	t.Helper()
	r, err := download(t.Context(), u, 0)
	require.NoError(t, err)
	defer r.Close()
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
}

func inBubble(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func TestRangesOfEachProduct(t *testing.T) {
	longtest.Skip(t)
	const ranges = 128
	for _, product := range remotetest.Products {
		inBubble(t, product.Name, func(t *testing.T) {
			blob := newBlob(ranges*testRange + 7)
			product.TokenLifetime = 4 * time.Second
			fake := &remotetest.Fake{Product: product, Content: blob, Latency: 20 * time.Millisecond, RedirectLifetime: 3 * time.Second}
			var redirects atomic.Int64
			opt := linktest.Options{ConnectionRate: testRange, BreakEvery: ranges * testRange * 3 / 4}
			link := linktest.Serve(t, opt, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				fake.ServeHTTP(w, r)
				if w.Header().Get("Location") != "" {
					redirects.Add(1)
				}
			}))
			began := time.Now()
			requireDownload(t, endpointBehind(t, link, maxRanges), blob.Content)
			require.Less(t, time.Since(began), ranges*time.Second/8, "in virtual time")
			require.EqualValues(t, 1, link.Breaks())
			require.InEpsilon(t, len(blob.Content), link.Bytes(), 0.03)
			if slices.Contains(product.Redirects, "blobs") {
				require.Greater(t, redirects.Load(), int64(1), "an expired target is renewed")
				require.Less(t, redirects.Load(), int64(ranges/2), "a valid target is reused")
			}
		})
	}
}

func TestDownloadKeepsOneConnection(t *testing.T) {
	for name, c := range map[string]struct {
		ranges      int
		buffers     int64
		rangeStatus int
		requests    int64 // of two downloads
	}{
		"small blob":    {ranges: minRanges - 1, buffers: maxRanges, requests: 2},
		"no buffers":    {ranges: 20, requests: 2},
		"ignored range": {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusOK, requests: 3},
		"refused range": {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusRequestedRangeNotSatisfiable, requests: 3},
		"rate limit":    {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusTooManyRequests, requests: 3},
	} {
		inBubble(t, name, func(t *testing.T) {
			blob := newBlob(c.ranges * testRange)
			var requests atomic.Int64
			u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				if r.Header.Get("Range") != "" && c.rangeStatus > http.StatusOK {
					w.Header().Set("Retry-After", "600")
					w.WriteHeader(c.rangeStatus)
					return
				}
				r.Header.Del("Range")
				blob.ServeHTTP(w, r)
			}), c.buffers)
			requireDownload(t, u, blob.Content)
			requireDownload(t, u, blob.Content)
			require.Equal(t, c.requests, requests.Load())
		})
	}
}

// One connection would have stayed within the limit, so the download must not fail.
func TestDownloadOutlastsTheLimitThatItExhausts(t *testing.T) {
	for _, retryAfter := range []bool{false, true} {
		inBubble(t, fmt.Sprint("Retry-After ", retryAfter), func(t *testing.T) {
			blob := newBlob(64 * testRange)
			product := remotetest.Product{Limit: remotetest.Limit{Requests: 30, Window: time.Minute, RetryAfter: retryAfter}}
			u := rangedEndpoint(t, &remotetest.Fake{Product: product, Content: blob}, maxRanges)
			requireDownload(t, u, blob.Content)
			require.False(t, u.limits.allowsRanges())
		})
	}
}

// A reused target gets no credentials, and cannot lead into the private network.
func TestReusedTargetIsGuarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(20 * testRange)
		var misled atomic.Bool
		u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			hasLogin := r.Header.Get("Authorization") != ""
			switch {
			case r.Host == "registry.example" && !hasLogin:
				w.Header().Set("Www-Authenticate", "Basic")
				w.WriteHeader(http.StatusUnauthorized)
			case r.Host == "registry.example":
				http.Redirect(w, r, "http://blobs.registry.example/layer", http.StatusTemporaryRedirect)
			case r.Host != "blobs.registry.example" || hasLogin:
				t.Errorf("a request has reached %s (with a login: %t)", r.Host, hasLogin)
			case r.Header.Get("Range") != "" && !misled.Swap(true):
				http.Redirect(w, r, "http://127.0.0.2:1/layer", http.StatusTemporaryRedirect)
			default:
				blob.ServeHTTP(w, r)
			}
		}), maxRanges)
		u.URL.Host = "registry.example"
		u.Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
		}
		requireDownload(t, u, blob.Content)
		require.True(t, misled.Load())
	})
}

// spoiledWriter delays a response, and breaks it off after a number of bytes.
type spoiledWriter struct {
	http.ResponseWriter
	delay time.Duration
	left  int
}

func (w *spoiledWriter) Write(p []byte) (int, error) {
	time.Sleep(w.delay)
	n, err := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	w.left -= n
	if n < len(p) {
		err = io.ErrShortWrite
	}
	return n, err
}

// withFaults spoils the given share of the responses.
func withFaults(blob *remotetest.Blob, seed uint64, share float64) http.Handler {
	var requests atomic.Uint64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rng := rand.New(rand.NewPCG(seed, requests.Add(1)))
		spoiled := &spoiledWriter{w, time.Duration(rng.IntN(100)) * time.Millisecond, len(blob.Content)}
		if rng.Float64() >= share {
			blob.ServeHTTP(spoiled, r)
			return
		}
		switch rng.IntN(6) {
		case 0:
			w.WriteHeader([]int{403, 404, 429, 500, 503}[rng.IntN(5)])
			return
		case 1:
			<-r.Context().Done()
			return
		case 2:
			r.Header.Del("Range")
		case 3:
			r.Header.Set("Range", "bytes=1-")
		default:
			spoiled.left = rng.IntN(testRange)
		}
		blob.ServeHTTP(spoiled, r)
	})
}

// Downloads compete for a few buffers, meet faults, and are closed or canceled at any point. Each
// returns the blob's bytes in order, and reports the end only at the end.
func TestModelOfRanges(t *testing.T) {
	longtest.SkipConcurrent(t)
	for seed := range seedtest.Range(t, 0, 60) {
		inBubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			blob := newBlob(minRanges*testRange + rng.IntN(20*testRange))
			faults := float64(seed%3) / 6
			opt := linktest.Options{ConnectionRate: testRange, Rate: testRange << rng.IntN(6)}
			if faults > 0 {
				opt.BreakEvery = testRange * (5 + rng.Int64N(30))
				opt.Downtime = time.Duration(rng.IntN(3)) * time.Second
			}
			u := endpointBehind(t, linktest.Serve(t, opt, withFaults(blob, seed, faults)), 2+rng.Int64N(8))
			defer time.Sleep(time.Second) // Delayed responses must end.
			var clients sync.WaitGroup
			for range 1 + rng.IntN(3) {
				rng := rand.New(rand.NewPCG(seed, rng.Uint64()))
				clients.Go(func() {
					for offset := 0; offset < len(blob.Content) && !t.Failed(); {
						ctx, cancel := context.WithTimeout(t.Context(), time.Second<<rng.IntN(9)+time.Duration(rng.IntN(1e9)))
						var err error
						offset, err = readSome(ctx, t, u, rng, blob.Content, offset)
						if faults == 0 && ctx.Err() == nil {
							assert.NoError(t, err)
						}
						cancel()
						time.Sleep(100 * time.Millisecond)
					}
				})
			}
			clients.Wait()
		})
	}
}

// readSome checks a download until it ends or is abandoned, and returns the offset that it reached.
func readSome(ctx context.Context, t *testing.T, u *Endpoint, rng *rand.Rand, want []byte, offset int) (int, error) {
	r, err := download(ctx, u, offset)
	if err != nil {
		return offset, err
	}
	defer r.Close()
	buffer := make([]byte, 2*testRange)
	for err == nil && rng.IntN(1000) > 0 {
		var n int
		n, err = r.Read(buffer[:rng.IntN(len(buffer))])
		assert.True(t, bytes.HasPrefix(want[offset:], buffer[:n]), "wrong bytes at %d", offset)
		offset += n
		if errors.Is(err, io.EOF) {
			assert.Equal(t, len(want), offset)
			return offset, nil
		}
		if rng.IntN(50) == 0 {
			time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
		}
	}
	return offset, err
}

// A proxy that limits connections would have admitted the second request beside one stream.
func TestRangesYieldToOtherRequests(t *testing.T) {
	const buffers = 4
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		inBubble(t, fmt.Sprint(status), func(t *testing.T) {
			blob := newBlob(64 * testRange)
			var open atomic.Int64
			u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer open.Add(-1)
				if open.Add(1) > buffers && r.Header.Get("Range") == "" {
					w.WriteHeader(status)
					return
				}
				blob.ServeHTTP(w, r)
			}), buffers)
			var other sync.WaitGroup
			other.Go(func() {
				time.Sleep(5100 * time.Millisecond)
				if r, err := download(t.Context(), u, 0); assert.NoError(t, err) {
					r.Close()
				}
			})
			requireDownload(t, u, blob.Content)
			other.Wait()
			require.False(t, u.limits.allowsRanges())
		})
	}
}

// A server may answer with less than the requested range (RFC 9110, section 15.3.7).
func TestDownloadContinuesAfterShortRanges(t *testing.T) {
	const limit = testRange / 4
	blob := newBlob(20 * testRange)
	// The probe is answered in full, so that the download comes to depend on ranges.
	shortening := func() http.Handler {
		var requests atomic.Int64
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var start int
			if requests.Add(1) > 2 {
				fmt.Sscanf(r.Header.Get("Range"), "bytes=%d", &start)
				r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", start, start+limit-1))
			}
			blob.ServeHTTP(w, r)
		})
	}
	inBubble(t, "enough progress", func(t *testing.T) {
		requireDownload(t, rangedEndpoint(t, shortening(), maxRanges), blob.Content)
	})
	inBubble(t, "too little progress", func(t *testing.T) {
		u := rangedEndpoint(t, shortening(), maxRanges)
		u.minProgress = 2 * limit
		r, err := download(t.Context(), u, 0)
		require.NoError(t, err)
		defer r.Close()
		_, err = io.ReadAll(r)
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	})
}

// A proxy such as HAProxy queues the requests above its limit, so a range cannot begin while the
// stream is open. Waiting for the range would leave the stream idle until the proxy closes it.
func TestStreamDoesNotWaitForAQueuedRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(20 * testRange)
		slot := semaphore.NewWeighted(1)
		var ranges atomic.Int64
		u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Range") != "" {
				ranges.Add(1)
			}
			if slot.Acquire(r.Context(), 1) == nil {
				defer slot.Release(1)
				blob.ServeHTTP(w, r)
			}
		}), maxRanges)
		requireDownload(t, u, blob.Content)
		require.EqualValues(t, 1, ranges.Load(), "the range has timed out, and was repeated")
	})
}

func TestBriefRateLimitPausesRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(20 * testRange)
		var requests atomic.Int64
		u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) == 2 {
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			blob.ServeHTTP(w, r)
		}), maxRanges)
		_, err := u.Size(t.Context(), "shop/app", digest.FromString("layer"))
		require.NoError(t, err)
		requireDownload(t, u, blob.Content)
		require.EqualValues(t, 3, requests.Load())
	})
}
