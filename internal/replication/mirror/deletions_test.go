package mirror_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// index pushes an index with one child image.
func (o *origin) index(t testing.TB, name string, child digest.Digest) digest.Digest {
	repository, tag, _ := strings.Cut(name, ":")
	m, err := o.Manifest(t.Context(), repository, child)
	require.NoError(t, err)
	content := imagestest.Index(t, imagestest.PointTo(m))
	pushed := imagestest.Put(t, o.Store, repository, content, tag)
	return pushed.Digest
}

// An image deleted upstream stays cached, with its platforms, layers, and signature, as long as
// clients pull it. This holds even if the clients request only the tag.
func TestImageDeletedUpstreamStaysCached(t *testing.T) {
	t.Parallel()
	for _, follow := range []bool{false, true} {
		t.Run(fmt.Sprint("followdeletions: ", follow), func(t *testing.T) {
			o := newOrigin(t)
			layer := imagestest.Random(3<<20, 1)
			child, l := o.image(t, "app", layer)
			index := o.index(t, "app:v1", child)
			signature, _ := o.image(t, "app", []byte("signature"), func(m *v1.Manifest) {
				m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageIndex, Digest: index, Size: 1}
				m.ArtifactType = "application/vnd.test"
			})
			m := newMirror(t, o.url, func(o *mirror.Options) { o.FollowDeletions = follow })
			pull := func() {
				t.Helper()
				require.Equal(t, index, digest.FromBytes(m.do("GET", "app/manifests/v1").body))
				require.Equal(t, child, digest.FromBytes(m.do("GET", "app/manifests/"+child.String()).body))
				m.gets("app/blobs/"+l.Digest.String(), layer)
				require.Contains(t, string(m.do("GET", "app/referrers/"+index.String()).body), signature.String())
				require.Equal(t, signature, digest.FromBytes(m.do("GET", "app/manifests/"+signature.String()).body))
			}
			pull()
			o.setFault(respondsWith(404)) // the whole repository is deleted upstream
			m.ClearLastList()
			if follow {
				m.refused("app/manifests/v1", http.StatusNotFound, "MANIFEST_UNKNOWN")
				o.setFault(dropsConnection)
				m.refused("app/manifests/v1", http.StatusBadGateway, "UNAVAILABLE") // the evicted image cannot be fetched again
				return
			}
			pull()
			require.JSONEq(t, `{"name":"app","tags":["v1"]}`, string(m.do("GET", "app/tags/list").body))
			m.refused("app/manifests/v2", http.StatusNotFound, "MANIFEST_UNKNOWN")
		})
	}
}

// Cached images expire when the duration proxy.ttl has passed since their last pull, and no
// earlier. A request for only the tag keeps the entire image cached for the next client.
func TestTTL(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	const ttl = 7 * day
	o := newOrigin(t)
	layer := []byte("layer")
	child, l := o.image(t, "app", layer)
	index := o.index(t, "app:v1", child)
	pinned, p := o.image(t, "app", []byte("pinned"))
	o.image(t, "app:unused", []byte("unused"))
	var now atomic.Int64
	now.Store(time.Now().UnixNano())
	all := policy.Patterns{"**"}
	m := newMirrorIn(t, o.url, images.Options{
		Origin: remote.Origin(o.url),
		Now:    func() time.Time { return time.Unix(0, now.Load()) },
		Rules:  &policy.Rules{Retention: []policy.Retention{{Name: "proxy.ttl", Repositories: all, Tags: all, Pushed: ttl, Pulled: ttl, Untagged: ttl}}},
	})
	pass := func(days int) {
		for range days {
			now.Add(int64(day))
			require.NoError(t, m.StorePulls(t.Context()))
			collector := gc.New(m.Store, gc.Options{})
			require.NoError(t, collector.ApplyRetention(t.Context(), false, func(gc.Expired) {}))
			_, err := collector.Run(t.Context(), gc.RunOptions{})
			require.NoError(t, err)
		}
	}
	whole := func() {
		t.Helper()
		require.Equal(t, index, digest.FromBytes(m.do("GET", "app/manifests/v1").body))
		require.Equal(t, child, digest.FromBytes(m.do("GET", "app/manifests/"+child.String()).body))
		m.gets("app/blobs/"+l.Digest.String(), layer)
		require.Equal(t, pinned, digest.FromBytes(m.do("GET", "app/manifests/"+pinned.String()).body))
		m.gets("app/blobs/"+p.Digest.String(), []byte("pinned"))
	}
	whole()
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/unused").StatusCode)
	o.setFault(respondsWith(404))
	for range 5 {
		pass(6)
		for _, path := range []string{"v1", pinned.String()} {
			require.Equal(t, http.StatusOK, m.do("HEAD", "app/manifests/"+path).StatusCode)
		}
	}
	whole()
	m.refused("app/manifests/unused", http.StatusNotFound, "MANIFEST_UNKNOWN")
	pass(16)
	m.refused("app/manifests/"+pinned.String(), http.StatusNotFound, "MANIFEST_UNKNOWN")
	m.refused("app/blobs/"+p.Digest.String(), http.StatusNotFound, "BLOB_UNKNOWN")

	// A pull has found that v1 has vanished, so the proxy keeps what may be its last copy.
	require.Equal(t, index, digest.FromBytes(m.do("GET", "app/manifests/v1").body))
	require.Equal(t, child, digest.FromBytes(m.do("GET", "app/manifests/"+child.String()).body))
	m.gets("app/blobs/"+l.Digest.String(), layer)
}

// A tag is checked upstream at most once per interval, however many clients request it. This also
// holds if upstream refuses the request or has deleted the tag.
func TestCheckInterval(t *testing.T) {
	t.Parallel()
	o := newOpenOrigin(t)
	m := newMirror(t, o.url, func(o *mirror.Options) { o.CheckInterval = time.Hour })
	ask := func(tag string) (got map[digest.Digest]bool) {
		var wg sync.WaitGroup
		var mu sync.Mutex
		got = make(map[digest.Digest]bool)
		for i := range 20 {
			wg.Go(func() {
				for range 5 {
					a := m.do([]string{"GET", "HEAD"}[i%2], "app/manifests/"+tag)
					if a.err != nil || a.StatusCode != http.StatusOK {
						t.Errorf("%s: %v", tag, a)
						return
					}
					mu.Lock()
					got[digest.Digest(a.Header.Get("Docker-Content-Digest"))] = true
					mu.Unlock()
				}
			})
		}
		wg.Wait()
		return got
	}
	first, _ := o.image(t, "app:v1", []byte("1"))
	require.Equal(t, map[digest.Digest]bool{first: true}, ask("v1"))
	require.Equal(t, []string{"GET app/manifests/v1"}, o.takeRequests())
	second, _ := o.image(t, "app:v1", []byte("2"))
	ask("v1")
	require.Empty(t, o.takeRequests())
	m.ClearBackoffs()
	require.Equal(t, map[digest.Digest]bool{second: true}, ask("v1"))
	require.Equal(t, []string{"HEAD app/manifests/v1", "GET app/manifests/v1"}, o.takeRequests())
	for _, f := range []fault{respondsWith(403), respondsWith(404), respondsWith(500), respondsWith(429)} {
		o.setFault(f)
		m.ClearBackoffs()
		require.Equal(t, map[digest.Digest]bool{second: true}, ask("v1"))
		require.LessOrEqual(t, len(o.takeRequests()), 3, "HEAD, GET, and after a 403 a check of the login")
	}
}

// If upstream answers the check of a cached tag only after the clients have stopped waiting, the
// answer is still used.
func TestSlowComparison(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, m := virtualProxy(t)
		first, _ := o.image(t, "app:v1", []byte("1"))
		require.Equal(t, first.String(), m.do("GET", "app/manifests/v1").Header.Get("Docker-Content-Digest"))
		second, _ := o.image(t, "app:v1", []byte("2"))
		answer := make(chan struct{})
		o.setFault(func(http.ResponseWriter, *http.Request) bool { <-answer; return false })
		require.Equal(t, first.String(), m.do("GET", "app/manifests/v1").Header.Get("Docker-Content-Digest"))
		close(answer)
		synctest.Wait()
		o.setFault(dropsConnection)
		require.Equal(t, second.String(), m.do("GET", "app/manifests/v1").Header.Get("Docker-Content-Digest"))
	})
}
