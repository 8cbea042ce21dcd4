package mirror_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func answersAfter(delay time.Duration) fault {
	return func(_ http.ResponseWriter, r *http.Request) bool { return sleep.For(r.Context(), delay) != nil }
}

func TestTagListIsCompleteWhilePagesArrive(t *testing.T) {
	t.Parallel()
	const tags = 30
	for name, c := range map[string]struct {
		product  remotetest.Product
		delay    time.Duration
		requests int // 0 if the list is incomplete
	}{
		"one slow page":         {remotetest.Product{}, 10 * time.Second, 1},
		"many slow pages":       {remotetest.Product{PageSize: 3}, 10 * time.Second, 10},
		"large pages":           {remotetest.Product{PageSize: 3, MaxPageSize: 1000}, 0, 2},
		"large pages refused":   {remotetest.Product{PageSize: 3, RefusesLargePages: true}, 0, 11},
		"throttled":             {remotetest.Product{PageSize: 5, Limit: remotetest.Limit{Requests: 4, Window: time.Second}}, 0, 7},
		"no answer":             {remotetest.Product{}, time.Hour, 0},
		"beyond the time limit": {remotetest.Product{PageSize: 1}, 10 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.product.NoLogin = true
				s := newService(t, c.product)
				s.addTags(tags)
				cache := startCache(t, s.options)
				cache.get(cachedApp + "/manifests/latest")
				time.Sleep(10 * time.Second)
				s.setFault(on("/tags/list", answersAfter(c.delay)))
				if c.requests == 0 {
					require.Contains(t, string(cache.get(cachedApp+"/tags/list").body), `["latest"]`)
					require.Contains(t, s.log.String(), "listing only the cached tags")
					return
				}
				require.Len(t, cache.listTags(cachedApp), tags)
				require.Equal(t, c.requests, strings.Count(fmt.Sprint(s.takeRequests()), "tags/list"))
			})
		})
	}
}

// The cache ends a page after 4 MiB. Upstream's referrers must not move the cursor past the rest.
func TestPagesOfLargeReferrersSkipNothing(t *testing.T) {
	longtest.Skip(t)
	withService(t, "Quay", func(t *testing.T, s *service) {
		c := startCache(t, s.options)
		image := s.release()
		var want, listed []digest.Digest
		for i := range 3 { // Only the cache has these referrers.
			d, _ := s.image(t, "team/app", fmt.Append(nil, i), func(m *v1.Manifest) {
				m.Subject = new(imagestest.PointTo(image))
				m.Annotations = map[string]string{"a": strings.Repeat("x", 2<<20)}
			})
			c.get(cachedApp + "/manifests/" + string(d))
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "team/app", d, ""))
			want = append(want, d)
		}
		for i := range 20 {
			want = append(want, imagestest.Attach(t, s.Store, "team/app", image, fmt.Sprint("sbom", i)).Digest)
		}
		require.Contains(t, want[3:], slices.Max(want), "a page without the cut would skip a referrer")

		var after digest.Digest
		for {
			page, more, err := c.Referrers(t.Context(), "team/app", image.Digest, "", after, 100)
			require.NoError(t, err)
			require.Less(t, len(page), len(want))
			for _, r := range page {
				listed = append(listed, r.Digest)
				after = r.Digest
			}
			if !more {
				break
			}
		}
		require.ElementsMatch(t, want, listed)
	})
}

// A client such as Renovate uses its token for the requested name on every page.
func TestNextPageKeepsTheRequestedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, s := virtualMirror(t, "docker.io")
		image, _ := o.image(t, "library/node:1", []byte("1"))
		o.image(t, "library/node:2", []byte("2"))
		for _, content := range []string{"signature", "SBOM"} {
			o.image(t, "library/node", []byte(content), func(m *v1.Manifest) {
				m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: image, Size: 1}
			})
		}
		for name, query := range map[string]string{"docker.io/node": "", "node": "&ns=docker.io"} {
			for _, list := range []string{"/tags/list", "/referrers/" + image.String()} {
				next, _, _ := strings.Cut(strings.TrimPrefix(s.get(name+list+"?n=1"+query).Header.Get("Link"), "</v2/"), ">")
				require.True(t, strings.HasPrefix(next, name+list+"?"), next)
				require.Empty(t, s.get(next).Header.Get("Link"))
			}
		}
	})
}
