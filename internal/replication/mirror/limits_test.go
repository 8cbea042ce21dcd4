package mirror_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// left returns a fault that adds Docker Hub's rate limit headers with n pulls remaining, and lets
// the request proceed.
func left(n int, window time.Duration) fault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Ratelimit-Limit", fmt.Sprintf("100;w=%d", window/time.Second))
		w.Header().Set("Ratelimit-Remaining", fmt.Sprintf("%d;w=%d", n, window/time.Second))
		return false
	}
}

// When the rate limit is exhausted, the last pull completes, the cache keeps serving, and upstream
// gets no further requests.
func TestExhaustedRateLimit(t *testing.T) {
	t.Parallel()
	hub := newOrigin(t)
	image, layer := hub.image(t, "team/app:1", []byte("the last pull"))
	hub.image(t, "team/app:2", []byte("one too many"))
	m := newMirror(t, hub.url)
	m.gets("team/app/blobs/"+string(layer.Digest), []byte("the last pull"))
	require.Empty(t, m.Stats().Limits, "it has said nothing")

	hub.setFault(left(0, 6*time.Hour))
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/1").StatusCode)
	require.Equal(t, []remote.Limit{{Registry: strings.TrimPrefix(hub.url, "http://"), Total: 100, Remaining: 0}}, m.Stats().Limits)
	hub.takeRequests()
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/1").StatusCode)
	a := m.refused("team/app/manifests/2", http.StatusTooManyRequests, "TOOMANYREQUESTS")
	seconds, err := strconv.Atoi(a.Header.Get("Retry-After"))
	require.NoError(t, err)
	require.Positive(t, seconds)
	require.Empty(t, hub.takeRequests())
	child, _ := hub.image(t, "team/app", []byte("a part of an index"))
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/"+string(child)).StatusCode, "it was counted with its index")

	m.ClearBackoffs()
	hub.setFault(left(7, 6*time.Hour))
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/2").StatusCode)
	require.Equal(t, int64(7), m.Stats().Limits[0].Remaining)
	require.NotEqual(t, image, child)

	hub.setFault(left(0, time.Second))
	hub.image(t, "team/app:3", []byte("in the next window"))
	hub.image(t, "team/app:4", []byte("in the next window"))
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/3").StatusCode)
	require.Eventually(t, func() bool { return m.do("GET", "team/app/manifests/4").StatusCode == http.StatusOK }, 20*time.Second, 10*time.Millisecond)
}

// After a Retry-After, upstream gets no requests until that time, whatever clients request.
func TestRetryAfter(t *testing.T) {
	t.Parallel()
	for _, after := range []string{"1000", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)} {
		hub := newOrigin(t)
		hub.image(t, "team/app:1", []byte("1"))
		m := newMirror(t, hub.url)
		require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/1").StatusCode)
		hub.setFault(respondsWith(http.StatusTooManyRequests, "Retry-After", after))
		m.refused("team/app/manifests/2", http.StatusTooManyRequests, "TOOMANYREQUESTS")
		hub.takeRequests()
		require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/1").StatusCode)
		for _, path := range []string{"team/app/manifests/2", "team/app/manifests/3", "team/other/tags/list"} {
			a := m.refused(path, http.StatusTooManyRequests, "TOOMANYREQUESTS")
			require.NotEmpty(t, a.Header.Get("Retry-After"))
		}
		require.Empty(t, hub.takeRequests())
	}
}

// Stalled downloads from one upstream leave enough connections and memory for other upstreams and
// for pushes.
func TestUpstreamsAreIndependent(t *testing.T) {
	t.Parallel()
	const most, wanted = 8, 40
	dead, alive := newOrigin(t), newOrigin(t)
	kept, registries := newRegistriesOn(t, kvtest.NewMem(1), store.Options{ChunkSize: 1 << 20, WriteMemory: (most + 4) * format.BlockSize},
		named("dead.example", dead), named("docker.io", alive))
	s := serveRegistries(t, kept, registries)
	registries.Mirrors()[0].LimitDownloads(most)

	big := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 100_000) }
	var paths []string
	for i := range wanted {
		_, layer := dead.image(t, "team/app", big(i))
		paths = append(paths, "dead.example/team/app/blobs/"+string(layer.Digest))
	}
	stuck := make(chan struct{}, wanted)
	dead.setFault(on("/blobs/", on("GET", func(w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("Content-Length", "100000")
		w.WriteHeader(http.StatusOK)
		_ = http.NewResponseController(w).Flush()
		stuck <- struct{}{}
		<-r.Context().Done()
		return true
	})))
	var clients sync.WaitGroup
	for _, path := range paths {
		clients.Go(func() { s.do("GET", path) })
	}
	for range most {
		<-stuck
	}
	for i := range 20 {
		name := fmt.Sprintf("team/app%d:1", i)
		_, layer := alive.image(t, name, big(i))
		s.gets("docker.io/"+strings.TrimSuffix(name, ":1")+"/blobs/"+string(layer.Digest), big(i))
		(&origin{Store: s.store}).image(t, name, big(100+i))
	}
	require.Empty(t, stuck, "the remaining requests are queued")
	registries.Close()
	clients.Wait()
}
