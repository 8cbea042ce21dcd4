package mirror_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var upstreams = flag.String("upstreams", "", "public `images`, separated by spaces, that TestUpstreams pulls instead of using imitations")

// cachedApp is the cache's name for a service's repository team/app.
const cachedApp = "upstream.example/team/app"

// service is an imitated public registry in a synctest bubble.
type service struct {
	*origin
	t       *testing.T
	options mirror.Options
	log     logtest.Buffer
	builds  uint64
}

func newService(t *testing.T, product remotetest.Product) *service {
	store, _ := newStore(t, images.Options{})
	s := &service{origin: newHandler(store), t: t}
	s.registry = &remotetest.Fake{Product: product, Store: store, Content: s.registry, Public: true, Latency: 150 * time.Millisecond}
	s.options = mirror.Options{
		Name: "upstream.example", URL: "http://127.0.0.1:1", Dial: serveInMemory(t, s.origin).dial,
		CheckInterval: time.Minute, Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	}
	return s
}

func withService(t *testing.T, name string, test func(t *testing.T, s *service)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(t, newService(t, remotetest.Named(name))) })
}

func eachService(t *testing.T, test func(t *testing.T, s *service)) {
	t.Parallel()
	for _, name := range remotetest.Services {
		t.Run(name, func(t *testing.T) { withService(t, name, test) })
	}
}

// release moves team/app:latest to a new index, and returns the image of its only platform.
func (s *service) release() *images.Manifest {
	s.builds++
	image := imagestest.PutImage(s.t, s.Store, "team/app", s.builds)
	imagestest.PutIndex(s.t, s.Store, "team/app", "latest", image)
	return image
}

func (s *service) sign(image *images.Manifest) {
	s.builds++
	imagestest.Sign(s.t, s.Store, "team/app", image, ".sig", s.builds)
}

// addTags makes a release, and gives team/app n tags in all.
func (s *service) addTags(n int) {
	var tags []string
	for i := range n - 1 {
		tags = append(tags, fmt.Sprint("1.", i))
	}
	image := s.release()
	for some := range slices.Chunk(tags, 50) {
		imagestest.Put(s.t, s.Store, "team/app", image.Content, some...)
	}
}

// startCache starts a cache with an empty storage.
func startCache(t *testing.T, opt mirror.Options) *testMirror {
	store, groups := newStore(t, images.Options{})
	c := startCacheOn(t, store, opt)
	c.groups = groups
	return c
}

func startCacheOn(t *testing.T, store *images.Store, opt mirror.Options) *testMirror {
	r, err := mirror.NewRegistries(store, []mirror.Registry{{Options: opt}})
	require.NoError(t, err)
	t.Cleanup(r.Close)
	return virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{}))
}

func (c *testMirror) get(path string) answer {
	c.t.Helper()
	a := c.do("GET", path, "Accept", strings.Join(remote.ManifestTypes, ","))
	require.NoError(c.t, a.err)
	require.Equal(c.t, http.StatusOK, a.StatusCode, "%s: %.300s", path, a.body)
	return a
}

// pullImage pulls an image or the first platform of an index, and returns the image's digest.
func (c *testMirror) pullImage(repository, reference string) digest.Digest {
	c.t.Helper()
	var doc struct {
		v1.Manifest
		Manifests []v1.Descriptor
	}
	content := c.get(repository + "/manifests/" + reference).body
	require.NoError(c.t, json.Unmarshal(content, &doc))
	if len(doc.Manifests) > 0 {
		return c.pullImage(repository, string(doc.Manifests[0].Digest))
	}
	for _, blob := range append(doc.Layers, doc.Config) {
		require.Equal(c.t, blob.Digest, digest.FromBytes(c.get(repository+"/blobs/"+string(blob.Digest)).body))
	}
	return digest.FromBytes(content)
}

// signatureStatus looks up an image's signature as Podman does.
func (c *testMirror) signatureStatus(repository string, image digest.Digest) int {
	return c.do("GET", repository+"/manifests/"+images.DigestTag(image)+".sig").StatusCode
}

// listTags reads all pages of a tag list, and requires that none has a warning.
func (c *testMirror) listTags(repository string) (tags []string) {
	c.t.Helper()
	for path := repository + "/tags/list?n=1000"; path != ""; {
		a := c.get(path)
		require.Empty(c.t, a.Header.Get("Warning"))
		var page struct{ Tags []string }
		require.NoError(c.t, json.Unmarshal(a.body, &page))
		tags = append(tags, page.Tags...)
		path, _, _ = strings.Cut(strings.TrimPrefix(a.Header.Get("Link"), "</v2/"), ">")
	}
	return tags
}

// TestUpstreams pulls through the cache, and again after upstream's tokens have expired. With
// -upstreams, it contacts real registries, and takes over an hour.
func TestUpstreams(t *testing.T) {
	if *upstreams == "" {
		eachService(t, func(t *testing.T, s *service) {
			s.release()
			pullTwice(t, s.options, cachedApp, "latest")
		})
		return
	}
	for name := range strings.FieldsSeq(*upstreams) {
		image, err := mirror.ParseImage(name)
		require.NoError(t, err)
		host, _, _ := strings.Cut(name, "/")
		t.Run(host, func(t *testing.T) {
			t.Parallel()
			log := slog.New(slog.NewTextHandler(t.Output(), nil))
			pullTwice(t, mirror.Options{Name: host, URL: "https://" + host, Logger: log}, image.Repository, image.Tag)
		})
	}
}

func pullTwice(t *testing.T, opt mirror.Options, repository, tag string) {
	const tokensExpired = 65 * time.Minute
	c := startCache(t, opt)
	for _, pause := range []time.Duration{0, tokensExpired} {
		time.Sleep(pause)
		image := c.pullImage(repository, tag)
		require.Zero(t, c.Stats().Stale, "upstream has confirmed the tag")
		require.Contains(t, []int{http.StatusOK, http.StatusNotFound}, c.signatureStatus(repository, image))
		require.Contains(t, c.listTags(repository), tag)
	}
}

// A node pulls every 20 minutes, and the tag moves every two hours. Every other release is signed.
// Upstream is down for one hour, during which the cache restarts.
func TestADayWithEachService(t *testing.T) {
	longtest.Skip(t)
	eachService(t, func(t *testing.T, s *service) {
		const outageHour = 15
		s.addTags(s.registry.(*remotetest.Fake).PageSize + 10)
		c := startCache(t, s.options)
		var image *images.Manifest
		var signature int
		for hour := range 24 {
			if hour%2 == 0 {
				image = s.release()
				signature = http.StatusNotFound
			}
			if hour%4 == 0 {
				s.sign(image)
				signature = http.StatusOK
				want, _, err := s.Tags(t.Context(), "team/app", "", 2000)
				require.NoError(t, err)
				require.Equal(t, want, c.listTags(cachedApp))
			}
			if hour == outageHour {
				require.NotContains(t, s.log.String(), "WARN")
				s.setFault(respondsWith(http.StatusBadGateway))
				c.Close()
				c = startCacheOn(t, c.Store, s.options)
			}
			for range 3 {
				require.Equal(t, image.Digest, c.pullImage(cachedApp, "latest"), "hour %d", hour)
				require.Equal(t, signature, c.signatureStatus(cachedApp, image.Digest), "hour %d", hour)
				time.Sleep(2 * time.Minute)
				problems := c.UpstreamProblems(t.Context(), time.Minute)
				require.Equal(t, hour == outageHour, len(problems) > 0, "hour %d: %v", hour, problems)
				time.Sleep(18 * time.Minute)
			}
			s.setFault(nil)
		}
	})
}

func TestTokenIsRenewedOnlyOnce(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		s.release()
		c := startCache(t, s.options)
		c.listTags(cachedApp)
		renewals := func(path string, f fault) int {
			s.setFault(f)
			s.takeRequests()
			require.NotEqual(t, http.StatusOK, c.do("GET", cachedApp+path).StatusCode)
			return strings.Count(fmt.Sprint(s.takeRequests()), "/token")
		}
		for status, want := range map[int]int{400: 1, 401: 1, 403: 1, 404: 0, 500: 0} {
			require.Equal(t, want, renewals("/manifests/latest", func(w http.ResponseWriter, r *http.Request) bool {
				return r.Header.Get("Authorization") != "" && respondsWith(status)(w, r)
			}), status)
		}
		require.Zero(t, renewals("/blobs/"+string(digest.FromString("layer")), func(w http.ResponseWriter, r *http.Request) bool {
			isRedirected := r.Referer() != ""
			return isRedirected && respondsWith(http.StatusForbidden)(w, r)
		}))
	})
}

func TestAnyLastingFailureIsAProblem(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		s.release()
		for _, status := range []int{400, 405, 451, 500} {
			cold, pulling, listing := startCache(t, s.options), startCache(t, s.options), startCache(t, s.options)
			pulling.pullImage(cachedApp, "latest")
			listing.pullImage(cachedApp, "latest")
			time.Sleep(time.Hour)
			for c, path := range map[*testMirror]string{cold: "/manifests/latest", pulling: "/manifests/latest", listing: "/tags/list"} {
				s.setFault(on("/team/", respondsWith(status)))
				c.do("GET", cachedApp+path)
				require.Len(t, c.UpstreamProblems(t.Context(), 0), 1, "%d for %s", status, path)
				s.setFault(nil)
				require.Empty(t, c.UpstreamProblems(t.Context(), 0))
			}
		}
	})
}

func TestProjectOfHarborAsUpstream(t *testing.T) {
	withService(t, "Harbor", func(t *testing.T, s *service) {
		s.release()
		s.options.URL += "/v2/team"
		pullTwice(t, s.options, "upstream.example/app", "latest")
		startCache(t, s.options).refused("app/manifests/latest?ns=127.0.0.1:1", http.StatusNotFound, "MANIFEST_UNKNOWN")
	})
}
