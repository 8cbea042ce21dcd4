package follow_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/pipetest"
)

// inVirtualTime runs a test with synctest's clock, and with a follower that polls the source every
// minute.
func inVirtualTime(t *testing.T, plain bool, test func(t *testing.T, source, local *site, f *follow.Follower)) {
	synctest.Test(t, func(t *testing.T) {
		c, listener := new(clock), pipetest.Listen()
		source, local := newOfflineSite(t, c, plain), newOfflineSite(t, c, false)
		server := &http.Server{Handler: source, ReadHeaderTimeout: time.Hour}
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() { require.NoError(t, server.Close()) })
		source.url = "http://127.0.0.1:1"
		source.dial = listener.Dial
		test(t, source, local, local.follow(source))
	})
}

// slowLayers makes the source send blobs in steps of 20 kB every 10 seconds, and returns a counter
// of the bytes sent.
func (s *site) slowLayers() (sent *atomic.Int64) {
	sent = new(atomic.Int64)
	s.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if !strings.Contains(r.URL.Path, "/blobs/") {
			registry.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		registry.ServeHTTP(response, r)
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		for {
			n, _ := io.CopyN(w, response.Body, 20_000)
			sent.Add(n)
			if http.NewResponseController(w).Flush() != nil || response.Body.Len() == 0 || sleep.For(r.Context(), 10*time.Second) != nil {
				return
			}
		}
	})
	return sent
}

// pushSlow pushes an image that takes about the given number of minutes to copy after a call of
// slowLayers.
func (s *site) pushSlow(repository, tag string, minutes int) digest.Digest {
	s.t.Helper()
	config := imagestest.PutBlob(s.t, s.Store, repository, []byte("{}"))
	layer := imagestest.PutBlob(s.t, s.Store, repository, imagestest.Random(minutes*120_000, lastSeed.Add(1)))
	m := imagestest.Put(s.t, s.Store, repository, imagestest.Image(s.t, config, nil, layer), tag)
	return m.Digest
}

func TestSlowLayersDoNotBlockOtherImages(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, f *follow.Follower) {
		const layers, minutes = 15, 8 // one of the 16 connections stays free
		for i := range layers {
			source.pushSlow(fmt.Sprint("slow", i), "v1", minutes)
		}
		sent := source.slowLayers()
		run(t, f)
		time.Sleep(90 * time.Second)
		good := source.push("good", "v1")
		time.Sleep(4 * time.Minute)
		require.Equal(t, map[string]digest.Digest{"good:v1": good.Digest}, local.tags())
		require.Contains(t, told(f.Status()), "slow0 tag v1: the image is still being copied")

		time.Sleep(20 * time.Minute)
		require.Equal(t, source.tags(), local.tags())
		require.Equal(t, follow.StateInSync, f.Status().State)
		require.InEpsilon(t, layers*minutes*120_000, sent.Load(), 0.01, "each layer is downloaded once")
	})
}

func TestTagThatMovesFasterThanItIsCopied(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for _, plain := range []bool{false, true} {
		inVirtualTime(t, plain, func(t *testing.T, source, local *site, f *follow.Follower) {
			source.slowLayers()
			pushed := []digest.Digest{source.pushSlow("app", "latest", 4)}
			run(t, f)
			var reached []int
			for range 13 {
				time.Sleep(61 * time.Second)
				pushed = append(pushed, source.pushSlow("app", "latest", 4))
				reached = append(reached, slices.Index(pushed, readTag(local.Store, "app:latest")))
				require.Zero(t, f.Status().Synced, "the tag has never been current")
				require.Zero(t, f.Status().Problems)
			}
			require.IsNonDecreasing(t, reached)
			require.Positive(t, reached[len(reached)-1])

			// A newer image does not wait for an older one.
			source.pushSlow("app", "latest", 15)
			time.Sleep(7 * time.Minute)
			source.push("app", "latest")
			time.Sleep(3 * time.Minute)
			require.Equal(t, source.tags(), local.tags())
			time.Sleep(15 * time.Minute)
			require.Equal(t, source.tags(), local.tags())
			require.Equal(t, follow.StateInSync, f.Status().State)
		})
	}
}

func TestMovingTagsDoNotStarveOtherTags(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, f *follow.Follower) {
		source.slowLayers()
		moveTags := func() {
			for i := range 8 { // as many as a repository may download at a time
				source.pushSlow("app", fmt.Sprint("nightly", i), 2)
			}
		}
		moveTags()
		release := source.push("app", "v1")
		run(t, f)
		for range 8 {
			time.Sleep(61 * time.Second)
			moveTags()
		}
		require.Equal(t, release.Digest, readTag(local.Store, "app:v1"))
	})
}

// The memory for a comparison grows with the number of tags.
func TestLargeRepositoriesAreComparedOneAtATime(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, plain := range []bool{false, true} {
		inVirtualTime(t, plain, func(t *testing.T, source, local *site, f *follow.Follower) {
			for i := range 3 {
				source.push(fmt.Sprint("large", i), "v1")
				source.push(fmt.Sprint("small", i), "v1")
			}
			// Pad the large repositories with invalid tags, which the follower ignores.
			padding := []byte(`"tags":[`)
			for i := range 20_000 {
				padding = fmt.Appendf(padding, map[bool]string{true: `"!%d",`, false: `{"name":"!%d"},`}[plain], i)
			}
			var mu sync.Mutex
			running, most := make(map[string]int), make(map[string]int)
			source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				size := strings.TrimPrefix(r.URL.Path, "/v2/")[:len("large")]
				if strings.Contains(r.URL.Path, "/referrers/") {
					count := func(n int) {
						mu.Lock()
						defer mu.Unlock()
						running[size] += n
						most[size] = max(most[size], running[size])
					}
					count(1)
					time.Sleep(time.Second)
					count(-1)
				}
				if size == "large" && (strings.HasSuffix(r.URL.Path, "/tags/list") || strings.HasSuffix(r.URL.Path, "/inventory")) {
					rewrite("", `"tags":\[`, string(padding))(w, r, registry)
				} else {
					registry.ServeHTTP(w, r)
				}
			})
			require.Equal(t, 3, f.Pass(t.Context()).Problems, "the padding consists of invalid tags")
			require.Equal(t, source.tags(), local.tags())
			require.Equal(t, map[string]int{"large": 1, "small": 3}, most)
		})
	}
}

// The follower delays the retry of a damaged image, but remembers only 32 such images of a
// repository.
func TestRememberedFailuresAreLimited(t *testing.T) {
	source, local := twoSites(t)
	source.pushMany("app", 40)
	var attempts atomic.Int64
	source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			attempts.Add(1)
			fmt.Fprint(w, "{}")
		} else {
			registry.ServeHTTP(w, r)
		}
	})
	f := local.follow(source)
	f.Pass(t.Context())
	local.clock.advance(time.Minute)
	f.Pass(t.Context())
	attempts.Store(0)
	require.Equal(t, 1, f.Pass(t.Context()).Problems)
	require.GreaterOrEqual(t, attempts.Load(), int64(40-32))
	require.Less(t, attempts.Load(), int64(40))
}
