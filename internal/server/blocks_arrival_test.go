package server_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// These are the ways in which an image arrives. Each is also the namespace of its repositories.
const (
	byPush     = "pushed"
	byCache    = "vendor.test"
	byImport   = "imported"
	byRestore  = "restored"
	byFollower = "followed"
)

var waysOfArrival = []string{byPush, byCache, byImport, byRestore, byFollower}

// arrivals is a registry of two machines with an upstream, which it caches and follows, and with a
// follower of its own.
type arrivals struct {
	incident
	upstream, follower registrytest.Client
	source             *remote.Client // of imports
	machines           []registrytest.Client
	store              *images.Store // of a command on the server
}

func newArrivals(t *testing.T, seed uint64) *arrivals {
	upstream := configFile{}.start(t).url
	source, err := remote.NewClient(remote.ClientOptions{URL: upstream})
	require.NoError(t, err)
	t.Cleanup(source.Close)
	a := &arrivals{source: source}
	a.world = &world{t: t, random: rand.New(rand.NewPCG(seed, 0))}
	a.upstream = registrytest.New(t, upstream)
	config := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(`
mirror: {registries: [{name: vendor.test, url: %[1]q}]}
follow: [{name: vendor, url: %[1]q, repositories: ["followed/**"], check: 200ms}]`, upstream)}
	first, second := config.start(t), config.start(t)
	a.machines = []registrytest.Client{registrytest.New(t, first.url), registrytest.New(t, second.url)}
	a.store = servertest.Images(t, first.Storage())
	follow := fmt.Sprintf(`follow: [{name: hq, url: %q, repositories: ["pushed/**", "imported/**", "restored/**"], check: 200ms}]`, second.url)
	a.follower = registrytest.New(t, configFile{more: follow}.start(t).url)
	return a
}

// build returns an image or an index with a configuration that no other thing has.
func (a *arrivals) build(steps, entrypoint string, isIndex bool) *thing {
	image := func(architecture string) *thing {
		return recipe{architecture, steps, entrypoint}.build(fmt.Sprint(len(a.things)), oneOf(a.random, "", "zstd"))
	}
	if isIndex {
		return indexOfThings(image("amd64"), image("arm64"))
	}
	return image(oneOf(a.random, "amd64", "arm64"))
}

// arrive brings a thing into a new repository. A block may refuse it on the way.
func (a *arrivals) arrive(way string, x *thing) {
	t, machine := a.t, oneOf(a.random, a.machines...)
	name := fmt.Sprint("app", len(a.things))
	a.add(way+"/"+name, "1", x)
	var err error
	switch way {
	case byPush:
		err = machine.TryPush(x.repository, x.Manifest, x.tag)
	case byCache:
		a.upstream.Push(name, x.Manifest, x.tag)
		machine.Do("GET", "/v2/"+x.repository+"/manifests/1", nil, "Accept", "*/*")
		first := x.images()[0] // A host pulls only its own platform.
		err = machine.TryPull(x.repository, string(first.Digest), first.Manifest)
	case byImport:
		a.upstream.Push(x.repository, x.Manifest, x.tag)
		_, err = importer.NewForRegistry(a.source, importer.Filter{}, a.store, importer.Options{Repositories: []string{x.repository}}).Run(t.Context())
	case byRestore:
		a.restore(x)
	case byFollower:
		a.upstream.Push(x.repository, x.Manifest, x.tag)
	}
	require.True(t, err == nil || a.covers(x), "%s is kept away: %v", x.name(), err)
}

// restore stores a thing without any check, as an import from files does.
func (a *arrivals) restore(x *thing) {
	for _, p := range x.platforms {
		a.restore(p)
	}
	for _, b := range x.Blobs {
		_, err := a.store.PutBlob(a.t.Context(), x.repository, bytes.NewReader(b.Content), b.Digest, importer.Actor)
		require.NoError(a.t, err)
	}
	request := images.PutManifest{Content: x.Content, MediaType: x.MediaType, By: importer.Actor, Imported: true, Way: permit.FileImport}
	if x.tag != "" {
		request.Tags = []string{x.tag}
	}
	_, err := a.store.PutManifest(a.t.Context(), x.repository, request)
	require.NoError(a.t, err)
}

// arriveInEveryWay brings one relative of the blocked image in each way, or else some other image.
func (a *arrivals) arriveInEveryWay() {
	for _, way := range waysOfArrival {
		a.arrive(way, a.build(oneOf(a.random, "ab", "ab", "abc", "abcd", "a", "ax"), "app", a.random.IntN(3) == 0))
	}
}

func statusOf(c registrytest.Client, x *thing) int {
	return c.Status("GET", "/v2/"+x.repository+"/manifests/"+string(x.Digest), "Accept", "*/*")
}

// post is like PostJSON, for another goroutine.
func post(c registrytest.Client, path, document string) error {
	_, err := c.TryExpect(http.StatusOK, "POST", path, strings.NewReader(document), "Content-Type", "application/json")
	return err
}

// TestModelOfArrivals lets images arrive in every way before, during, and after one "block add" and
// one "mirror block", and compares each machine's answers with the way in which they were built.
func TestModelOfArrivals(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seedtest.Run(t, "seed", 1, 2, func(t *testing.T, seed uint64) {
		t.Parallel() // It mostly waits.
		a := newArrivals(t, seed)
		a.builtOn = seed%4 != 2
		a.target = a.build("ab", "app", true)
		a.arrive(byPush, a.target)
		a.arrive(byCache, a.build("abc", "app", true))
		descendant := a.build("abc", "app", false)
		a.arrive(byPush, descendant)
		unwanted := a.build("x", "app", false)
		a.arrive(byPush, new(*unwanted)) // "mirror block" spares this copy.
		a.arrive(byCache, unwanted)
		a.arriveInEveryWay()

		var commands errgroup.Group
		commands.Go(func() error {
			return post(a.machines[0], "/ui/block/add", fmt.Sprintf(`{"image": %q, "built_on": %v, "reason": "a worm", "yes": true}`, a.target.Digest, a.builtOn))
		})
		commands.Go(func() error {
			return post(a.machines[0], "/ui/mirror/block", fmt.Sprintf(`{"image": %q}`, unwanted.name()))
		})
		for range 6 {
			a.arrive(byPush, a.build(oneOf(a.random, "ab", "abc"), "app", false))
		}
		a.arriveInEveryWay()
		require.NoError(t, commands.Wait())
		for _, machine := range a.machines {
			requireSoon(t, func() bool { return statusOf(machine, a.target) == http.StatusForbidden }, "a machine ignores the block")
			if a.builtOn { // The descendants have an entry of their own.
				requireSoon(t, func() bool { return statusOf(machine, descendant) == http.StatusForbidden }, "a machine serves a descendant")
			}
		}
		a.arriveInEveryWay()
		a.arrive(oneOf(a.random, waysOfArrival...), a.build("ab", "variant", false))

		// Platforms come first, because the cache judges an index only by those that it has.
		for _, x := range slices.Backward(a.things) {
			isCovered := a.covers(x) || x == unwanted
			isRight := func(c registrytest.Client) bool { return (statusOf(c, x) == http.StatusOK) != isCovered }
			if strings.HasPrefix(x.repository, byFollower) && !isCovered {
				requireSoon(t, func() bool { return isRight(a.machines[0]) }, x.name()+" is kept away")
			}
			for _, machine := range a.machines {
				require.True(t, isRight(machine), "the pull of %s is wrong; covered: %v", x.name(), isCovered)
			}
			if !strings.HasPrefix(x.repository, byFollower) && !strings.HasPrefix(x.repository, byCache) {
				requireSoon(t, func() bool { return isRight(a.follower) }, "the follower is wrong about "+x.name())
			}
		}
	})
}

func TestCacheFetchesAConfigurationOnlyForFingerprints(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := configFile{}.start(t)
	address, err := url.Parse(source.url)
	require.NoError(t, err)
	var blobRequests atomic.Int32
	var failure atomic.Int32 // the status for blobs
	proxy := httputil.NewSingleHostReverseProxy(address)
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			blobRequests.Add(1)
			if status := failure.Load(); status != 0 {
				w.WriteHeader(int(status))
				return
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(upstream.Close)
	c := registrytest.New(t, configFile{more: fmt.Sprintf(`mirror: {registries: [{name: vendor.test, url: %q}]}`, upstream.URL)}.start(t).url)
	offer := func(x *thing) *thing {
		registrytest.New(t, source.url).Push("app", x.Manifest)
		x.repository = "vendor.test/app"
		return x
	}
	descendant := func(label string) *thing { return offer(recipe{"amd64", "ab", "app"}.build(label, "")) }

	c.PostJSON(http.StatusOK, "/ui/block/add", fmt.Sprintf(`{"image": %q, "reason": "no fingerprint"}`, registrytest.Image("absent").Digest))
	early := descendant("early")
	require.Equal(t, http.StatusOK, statusOf(c, early))
	c.Push("base", recipe{"amd64", "a", "app"}.build("", "").Manifest, "1")
	c.PostJSON(http.StatusOK, "/ui/block/add", `{"image": "base:1", "built_on": true, "reason": "a worm"}`)
	require.Equal(t, http.StatusOK, statusOf(c, offer(indexOfThings(early))))
	require.Zero(t, blobRequests.Load())

	for range 3 {
		require.Equal(t, http.StatusForbidden, statusOf(c, early))
	}
	require.EqualValues(t, 1, blobRequests.Load())

	failure.Store(http.StatusInternalServerError)
	require.Equal(t, http.StatusServiceUnavailable, statusOf(c, descendant("late")))
	require.Equal(t, http.StatusForbidden, statusOf(c, early))
}
