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

	"github.com/elliptics-registry/elliptics-registry/internal/base/pipetest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

const testRange = 8 << 10

// slowBlob returns a blob of which one connection delivers a range per second.
func slowBlob(size int) *remotetest.SlowBlob {
	return &remotetest.SlowBlob{Content: kvtest.Random(size, 1), Speed: testRange}
}

// rangedEndpoint connects to upstream in memory. The test fails unless every buffer is returned,
// and synctest fails it if a goroutine is left.
func rangedEndpoint(t *testing.T, upstream http.Handler, buffers int64) *Endpoint {
	listener := pipetest.Listen()
	server := &http.Server{Handler: upstream}
	go server.Serve(listener)
	u, err := NewEndpoint(EndpointOptions{
		URL: "http://127.0.0.1:1", Dial: listener.Dial,
		Credentials: func(context.Context, bool) (string, string, error) { return remotetest.User, remotetest.Password, nil },
	})
	require.NoError(t, err)
	u.buffers = newRangeBuffers(buffers, testRange)
	t.Cleanup(func() {
		assert.True(t, u.buffers.slots.TryAcquire(buffers), "a buffer was not returned")
		server.Close()
		u.Close()
	})
	return u
}

func download(ctx context.Context, u *Endpoint, offset int) (io.ReadCloser, error) {
	return u.Download(ctx, "shop/app", digest.FromString("layer"), int64(offset))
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
	const ranges = 128
	for _, product := range remotetest.Products {
		inBubble(t, product.Name, func(t *testing.T) {
			blob := slowBlob(ranges*testRange + 7)
			blob.BreakAt = ranges * testRange * 9 / 10
			product.TokenLifetime = 4 * time.Second
			fake := &remotetest.Fake{Product: product, Content: blob, Latency: 20 * time.Millisecond, RedirectLifetime: 3 * time.Second}
			var redirects atomic.Int64
			u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				fake.ServeHTTP(w, r)
				if w.Header().Get("Location") != "" {
					redirects.Add(1)
				}
			}), maxRanges)
			began := time.Now()
			requireDownload(t, u, blob.Content)
			require.Less(t, time.Since(began), ranges*time.Second/8, "in virtual time")
			require.True(t, blob.Traffic().HasBroken)
			require.Less(t, blob.Traffic().Bytes, len(blob.Content)+2*testRange)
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
		"small blob":     {ranges: minRanges - 1, buffers: maxRanges, requests: 2},
		"no free buffer": {ranges: 20, requests: 2},
		"ignored range":  {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusOK, requests: 4},
		"refused range":  {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusRequestedRangeNotSatisfiable, requests: 4},
		"rate limit":     {ranges: 20, buffers: maxRanges, rangeStatus: http.StatusTooManyRequests, requests: 3},
	} {
		inBubble(t, name, func(t *testing.T) {
			blob := slowBlob(c.ranges * testRange)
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

func TestSpeedometer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := speedometer{since: time.Now()}
		isSlow := func(bytes int, waited time.Duration) bool {
			time.Sleep(time.Second)
			s.observe(bytes, waited)
			return s.isSlow
		}
		require.False(t, isSlow(51<<20, time.Second))
		require.True(t, isSlow(49<<20, time.Second))
		require.False(t, isSlow(1<<20, time.Millisecond), "the consumer is slow")
	})
}

// One connection would have stayed within the limit, so the download must not fail.
func TestDownloadOutlastsTheLimitThatItExhausts(t *testing.T) {
	for _, retryAfter := range []bool{false, true} {
		inBubble(t, fmt.Sprint("Retry-After ", retryAfter), func(t *testing.T) {
			blob := slowBlob(64 * testRange)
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
		blob := slowBlob(20 * testRange)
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

// withFaults spoils the given share of the responses.
func withFaults(blob *remotetest.SlowBlob, seed uint64, share float64) http.Handler {
	var requests atomic.Uint64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rng := rand.New(rand.NewPCG(seed, requests.Add(1)))
		response := &remotetest.SlowBlob{Content: blob.Content, Speed: blob.Speed/2 + rng.Int64N(2*blob.Speed)}
		if rng.Float64() >= share {
			response.ServeHTTP(w, r)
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
			fmt.Sscanf(r.Header.Get("Range"), "bytes=%d", &response.BreakAt)
			response.BreakAt += rng.Int64N(testRange)
		}
		response.ServeHTTP(w, r)
	})
}

// Downloads compete for a few buffers, meet faults, and are closed or canceled at any point. Each
// returns the blob's bytes in order, and reports the end only at the end.
func TestModelOfRanges(t *testing.T) {
	for seed := range uint64(60) {
		inBubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			blob := slowBlob(minRanges*testRange + rng.IntN(20*testRange))
			faults := float64(seed%3) / 6
			u := rangedEndpoint(t, withFaults(blob, seed, faults), 1+rng.Int64N(8))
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
	for err == nil && rng.IntN(50) > 0 {
		var n int
		n, err = r.Read(buffer[:rng.IntN(len(buffer))])
		assert.True(t, bytes.HasPrefix(want[offset:], buffer[:n]), "wrong bytes at %d", offset)
		offset += n
		if errors.Is(err, io.EOF) {
			assert.Equal(t, len(want), offset)
			return offset, nil
		}
		time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
	}
	return offset, err
}

// A proxy that limits connections would have admitted the second request beside one stream.
func TestRangesYieldToOtherRequests(t *testing.T) {
	const buffers = 4
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		inBubble(t, fmt.Sprint(status), func(t *testing.T) {
			blob := slowBlob(64 * testRange)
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
	shortening := func(blob *remotetest.SlowBlob, limit int) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var start int
			if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d", &start); err == nil {
				r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", start, start+limit-1))
			}
			blob.ServeHTTP(w, r)
		})
	}
	const limit = testRange / 4
	blob := slowBlob(8 * testRange)
	inBubble(t, "enough progress", func(t *testing.T) {
		requireDownload(t, rangedEndpoint(t, shortening(blob, limit), maxRanges), blob.Content)
	})
	inBubble(t, "too little progress", func(t *testing.T) {
		u := rangedEndpoint(t, shortening(blob, limit), maxRanges)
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
		blob := slowBlob(20 * testRange)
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
		blob := slowBlob(20 * testRange)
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
