package mirror_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// loginWorld is a cache with a login, whose upstream answers anonymous clients as a test chooses.
type loginWorld struct {
	upstream     *origin
	cache        *testMirror
	anonymous    atomic.Int32  // the status for anonymous requests, or 0 while the repository is public
	hidesDigests atomic.Bool   // upstream refuses HEAD requests
	store        *images.Store // the storage of the cache
	options      mirror.Options
}

const loginRepository = "upstream.example/app"

func newLoginWorld(t *testing.T, delay time.Duration) *loginWorld {
	store, _ := newStore(t, images.Options{})
	w := &loginWorld{upstream: newHandler(store)}
	w.upstream.setFault(w.intercept)
	w.options = mirror.Options{
		Name: "upstream.example", URL: "http://127.0.0.1:1", Dial: serveInMemory(t, w.upstream).dial,
		Credentials: func(context.Context, bool) (string, string, error) { return "cache", "s3cr3t", nil },
		Private:     func(string) bool { return false }, Delay: delay, FollowDeletions: true,
	}
	w.cache = startCache(t, w.options)
	w.store = w.cache.Store
	return w
}

// restart replaces the cache with one on the same storage, which lists all repositories as private
// or none.
func (w *loginWorld) restart(t *testing.T, isListed bool) {
	w.cache.Close()
	w.options.Private = func(string) bool { return isListed }
	groups := w.cache.groups
	w.cache = startCacheOn(t, w.store, w.options)
	w.cache.groups = groups
	w.cache.StartMarking()
	synctest.Wait()
}

func (w *loginWorld) intercept(out http.ResponseWriter, r *http.Request) bool {
	status := int(w.anonymous.Load())
	switch {
	case r.Header.Get("Authorization") != "":
		return r.Method == http.MethodHead && w.hidesDigests.Load() && respondsWith(http.StatusMethodNotAllowed)(out, r)
	case status == http.StatusUnauthorized, !strings.HasSuffix(r.URL.Path, "/tags/list"):
		return respondsWith(http.StatusUnauthorized, "WWW-Authenticate", "Basic realm=test")(out, r)
	case status == http.StatusGatewayTimeout:
		return hangs(out, r)
	case status != 0:
		out.WriteHeader(status)
		fmt.Fprint(out, `{"errors":[{"code":"DENIED","message":"not for anonymous clients"}]}`)
		return true
	}
	return false
}

func TestTagKeepsItsImageUnlessItsRepositoryIsStillPublic(t *testing.T) {
	for _, status := range []int32{401, 403, 404, 412, 429, 500, 504} {
		for _, mode := range []string{"plain", "without HEAD", "delayed"} {
			t.Run(fmt.Sprint(status, " ", mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newLoginWorld(t, map[string]time.Duration{"delayed": time.Second}[mode])
					w.hidesDigests.Store(mode == "without HEAD")
					public, _ := w.upstream.image(t, "app:1", []byte("public"))
					require.Equal(t, public, w.cache.pullImage(loginRepository, "1"))
					synctest.Wait()

					w.anonymous.Store(status)
					time.Sleep(10*time.Minute + time.Second)
					private, _ := w.upstream.image(t, "app:1", []byte("private"))
					for range 2 {
						require.Equal(t, public, w.cache.pullImage(loginRepository, "1"))
						require.NotEqual(t, http.StatusOK, w.cache.do("GET", loginRepository+"/manifests/"+private.String()).StatusCode)
						time.Sleep(10 * time.Minute)
					}

					w.anonymous.Store(0)
					require.Equal(t, private, w.cache.pullImage(loginRepository, "1"))
				})
			})
		}
	}
}

// A repository turns private and public again, while its tags move. No client gets an image that
// was pushed more than ten minutes after it was last public, and a cached tag is always served.
//
// The cache also restarts with the repository listed as private, or no longer listed. It then
// serves nothing until a pull has found the repository public.
func TestPrivacyModel(t *testing.T) {
	longtest.SkipConcurrent(t)
	seedtest.Run(t, "seed ", 0, 20, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { playPrivacy(t, rand.New(rand.NewPCG(seed, 1))) })
	})
}

func playPrivacy(t *testing.T, random *rand.Rand) {
	w := newLoginWorld(t, []time.Duration{0, 0, time.Minute}[random.IntN(3)])
	w.hidesDigests.Store(random.IntN(3) == 0)
	var digests []digest.Digest
	pushedAt := make(map[digest.Digest]time.Time)
	push := func(tag string) {
		d, _ := w.upstream.image(t, "app:"+tag, fmt.Append(nil, len(digests)))
		digests = append(digests, d)
		pushedAt[d] = time.Now()
	}
	var lastPublic time.Time
	var isListed, isMarked, wasPulledInPublic bool
	pull := func(reference string) (isServed bool) {
		wasPulledInPublic = wasPulledInPublic || (w.anonymous.Load() == 0 && !isListed)
		a := w.cache.do("GET", loginRepository+"/manifests/"+reference)
		require.NoError(t, a.err)
		isExposed := w.anonymous.Load() == 0 || pushedAt[digest.FromBytes(a.body)].Sub(lastPublic) <= 10*time.Minute
		if a.StatusCode != http.StatusOK {
			return false
		}
		if !isListed {
			require.True(t, isExposed, "a private image was served")
			require.True(t, !isMarked || wasPulledInPublic, "an unlisted image was served")
			isMarked = false
		}
		return true
	}
	push("cached")
	w.cache.pullImage(loginRepository, "cached")

	for range 60 {
		if w.anonymous.Load() == 0 {
			lastPublic = time.Now()
		}
		switch random.IntN(11) {
		case 0:
			w.anonymous.Store([]int32{0, 401, 401, 403, 404, 429, 500, 504}[random.IntN(8)])
		case 1, 2:
			time.Sleep(time.Duration(random.IntN(900)) * time.Second)
		case 3, 4:
			push("cached")
		case 5:
			push(fmt.Sprint("v", len(digests)))
			pull(fmt.Sprint("v", len(digests)-1))
		case 6:
			pull(digests[random.IntN(len(digests))].String())
		case 7:
			isListed = random.IntN(3) == 0
			if isListed {
				isMarked = true
				wasPulledInPublic = false
			}
			w.restart(t, isListed)
		default:
			isWithheld := isMarked && !isListed
			require.True(t, pull("cached") || isWithheld, "a cached tag was lost")
		}
	}
}

func TestUnmovedTagNeedsNoAnonymousRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		w.upstream.image(t, "app:1", []byte("public"))
		w.cache.pullImage(loginRepository, "1")
		time.Sleep(time.Hour)
		w.upstream.takeRequests()
		w.cache.pullImage(loginRepository, "1")
		require.Equal(t, []string{"HEAD app/manifests/1"}, w.upstream.takeRequests())
	})
}

// Google's registries describe every manifest in a tag list, whatever size was requested.
func TestLargeTagListIsPublic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		image, _ := w.upstream.image(t, "app:1", []byte("public"))
		w.upstream.setFault(on("/tags/list", func(out http.ResponseWriter, _ *http.Request) bool {
			fmt.Fprintf(out, `{"manifest":{%s"":{}},"tags":["1"]}`, strings.Repeat(`"sha256:0":{"tag":[]},`, 400_000))
			return true
		}))
		require.Equal(t, image, w.cache.pullImage(loginRepository, "1"))
	})
}

func TestOnlyAnImageVouchesForItsLayers(t *testing.T) {
	const (
		oci, ociConfig = v1.MediaTypeImageManifest, v1.MediaTypeImageConfig
		docker         = "application/vnd.docker.distribution.manifest.v2+json"
		dockerConfig   = "application/vnd.docker.container.image.v1+json"
	)
	layer := digest.FromString("layer")
	for name, c := range map[string]struct{ servedAs, mediaType, config, more, want string }{
		"OCI image":                       {oci + "; charset=utf-8", oci, ociConfig, "", "HEAD"},
		"Docker image":                    {docker, docker, dockerConfig, "", "HEAD"},
		"chart":                           {oci, oci, "application/vnd.cncf.helm.config.v1+json", "", "GET"},
		"OCI with Docker's configuration": {oci, oci, dockerConfig, "", "GET"},
		"Docker with OCI's configuration": {docker, docker, ociConfig, "", "GET"},
		"Docker image served as OCI":      {oci, docker, dockerConfig, "", "GET"},
		"image served as an index":        {v1.MediaTypeImageIndex, oci, ociConfig, `,"manifests":[]`, "GET"},
		"second configuration":            {oci, oci, ociConfig, `,"Config":{"mediaType":"a/b"}`, "GET"},
		"second list of layers":           {oci, oci, ociConfig, `,"Layers":[]`, "GET"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newLoginWorld(t, 0)
				w.upstream.image(t, "app:1", []byte("layer"))
				w.upstream.setFault(on("/manifests/1", func(out http.ResponseWriter, _ *http.Request) bool {
					out.Header().Set("Content-Type", c.servedAs)
					fmt.Fprintf(out, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":%q,"digest":%q,"size":2},"layers":[{"digest":%q,"size":5}]%s}`,
						c.mediaType, c.config, v1.DescriptorEmptyJSON.Digest, layer, c.more)
					return true
				}))
				w.cache.get(loginRepository + "/manifests/1")
				require.Equal(t, http.StatusOK, w.cache.do("HEAD", loginRepository+"/blobs/"+layer.String()).StatusCode)
				require.Equal(t, []string{c.want}, w.upstream.blobMethods())
			})
		})
	}
}
