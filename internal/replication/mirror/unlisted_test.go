package mirror_test

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

func listsNothing(string) bool { return false }

func TestUnlistedRepositoryIsWithheld(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *loginWorld){
		"with the login":    func(*testing.T, *loginWorld) {},
		"without the login": func(_ *testing.T, w *loginWorld) { w.options.Credentials = nil },
		"damaged marks": func(t *testing.T, w *loginWorld) {
			w.cache.groups.Damage(1, db.PrivateList)
			w.store = imagestest.Open(t, w.cache.groups, store.Options{}, images.Options{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newLoginWorld(t, 0)
				w.anonymous.Store(http.StatusUnauthorized)
				w.restart(t, true)
				image, layer := w.upstream.image(t, "app:1", []byte("private"))
				w.cache.pullImage(loginRepository, "1")
				synctest.Wait()

				change(t, w)
				w.restart(t, false)
				for _, path := range []string{"manifests/1", "manifests/" + image.String(), "blobs/" + layer.Digest.String(), "tags/list"} {
					require.Equal(t, http.StatusNotFound, w.cache.do("GET", loginRepository+"/"+path).StatusCode, path)
				}
				w.anonymous.Store(0)
				require.Equal(t, image, w.cache.pullImage(loginRepository, image.String()))
			})
		})
	}
}

// startProxy starts a Mirror with its background work on a store.
func (w *loginWorld) startProxy(t *testing.T, store *images.Store, private func(string) bool) *testMirror {
	w.options.Private = private
	m, err := mirror.New(store, w.options)
	require.NoError(t, err)
	t.Cleanup(m.Close)
	m.StartMarking()
	synctest.Wait()
	return virtualClient(t, m, api.New(m, api.Options{}))
}

// Earlier versions cached whatever the login of a proxy could read.
func TestProxyMarksItsRepositoriesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		w.options.Name = ""
		store, _ := newStore(t, images.Options{Origin: remote.Origin(w.options.URL)})
		start := func(private func(string) bool) *testMirror { return w.startProxy(t, store, private) }
		w.upstream.image(t, "public:1", []byte("public"))
		w.upstream.image(t, "secret:1", []byte("private"))
		earlier := start(nil)
		earlier.pullImage("public", "1")
		earlier.pullImage("secret", "1")

		w.upstream.setFault(func(out http.ResponseWriter, r *http.Request) bool {
			return on("/secret/tags/list", respondsWith(http.StatusNotFound))(out, r) || w.intercept(out, r)
		})
		start(listsNothing).pullImage("public", "1")
		w.anonymous.Store(http.StatusUnauthorized)
		proxy := start(listsNothing)
		proxy.pullImage("public", "1")
		proxy.refused("secret/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")

		// After a switch to the section mirror, neither the old name nor the new one serves it.
		w.options.Name = "upstream.example"
		w.options.Credentials = nil
		cache := startCacheOn(t, store, w.options)
		cache.refused("secret/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
		require.NotEqual(t, http.StatusOK, cache.do("GET", "upstream.example/secret/manifests/1").StatusCode)
		cache.pullImage("upstream.example/public", "1")
	})
}

func TestDamagedMarksWithholdRepositoryThatIsNoLongerMirrored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		w.restart(t, true)
		w.upstream.image(t, "app:1", []byte("private"))
		w.cache.pullImage(loginRepository, "1")
		synctest.Wait()
		w.cache.Close()

		w.cache.groups.Damage(1, db.PrivateList)
		s := imagestest.Open(t, w.cache.groups, store.Options{}, images.Options{})
		r, err := mirror.NewRegistries(s, []mirror.Registry{{Options: w.options, Has: listsNothing}})
		require.NoError(t, err)
		t.Cleanup(r.Close)
		_, err = r.Tagged(t.Context(), loginRepository, "1")
		require.ErrorIs(t, err, images.ErrManifestUnknown)
		require.True(t, r.Withholds(t.Context(), loginRepository))
		require.False(t, r.Withholds(t.Context(), "pushed"))
	})
}

func TestProxyClearsItsPublicMarksInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		w.options.Name = ""
		store, _ := newStore(t, images.Options{Origin: remote.Origin(w.options.URL)})
		for _, name := range []string{"broken", "public", "secret"} {
			w.upstream.image(t, name+":1", []byte(name))
		}
		earlier := w.startProxy(t, store, nil)
		for _, name := range []string{"broken", "public", "secret"} {
			earlier.pullImage(name, "1")
		}
		synctest.Wait()

		w.upstream.setFault(dropsConnection)
		proxy := w.startProxy(t, store, listsNothing)
		require.True(t, proxy.Withholds(t.Context(), "public"))
		require.Empty(t, proxy.UpstreamProblems(t.Context(), time.Minute), "a short failure")
		time.Sleep(5 * time.Minute)
		require.Len(t, proxy.UpstreamProblems(t.Context(), time.Minute), 1)

		var isRepaired atomic.Bool
		w.upstream.setFault(func(out http.ResponseWriter, r *http.Request) bool {
			if strings.Contains(r.URL.Path, "/secret/") {
				return respondsWith(http.StatusUnauthorized, "WWW-Authenticate", "Basic realm=test")(out, r)
			}
			return strings.Contains(r.URL.Path, "/broken/") && !isRepaired.Load() && respondsWith(http.StatusInternalServerError)(out, r)
		})
		time.Sleep(5 * time.Minute)
		require.False(t, proxy.Withholds(t.Context(), "public"), "one failure stops no other check")
		require.True(t, proxy.Withholds(t.Context(), "broken"))
		isRepaired.Store(true)
		time.Sleep(5 * time.Minute)
		require.Empty(t, proxy.UpstreamProblems(t.Context(), 0))
		w.upstream.takeRequests()
		time.Sleep(time.Hour)
		require.Empty(t, w.upstream.takeRequests(), "the checks end")

		w.upstream.setFault(dropsConnection)
		proxy = w.startProxy(t, store, listsNothing)
		proxy.pullImage("public", "1")
		proxy.pullImage("broken", "1")
		require.Equal(t, http.StatusBadGateway, proxy.do("GET", "secret/manifests/1").StatusCode)
	})
}

func TestFailingAnonymousCheckIsAProblem(t *testing.T) {
	for _, status := range []int32{401, 429, 500, 504} {
		synctest.Test(t, func(t *testing.T) {
			w := newLoginWorld(t, 0)
			old, _ := w.upstream.image(t, "app:1", []byte("old"))
			w.cache.pullImage(loginRepository, "1")
			time.Sleep(time.Hour)
			w.anonymous.Store(status)
			w.upstream.image(t, "app:1", []byte("new"))
			require.Equal(t, old, w.cache.pullImage(loginRepository, "1"))
			time.Sleep(2 * time.Minute)
			problems := w.cache.UpstreamProblems(t.Context(), time.Hour)
			if status == http.StatusUnauthorized {
				require.Empty(t, problems, "a denial is an answer")
				return
			}
			require.Len(t, problems, 1, status)
			require.Contains(t, problems[0].Cause, "which repositories are public")

			w.anonymous.Store(0)
			time.Sleep(10 * time.Minute)
			require.Empty(t, w.cache.UpstreamProblems(t.Context(), 0), status)
		})
	}
}

func TestUnreadableMarksHideOnlyCachedRepositories(t *testing.T) {
	for _, name := range []string{"upstream.example", ""} {
		synctest.Test(t, func(t *testing.T) {
			w := newLoginWorld(t, 0)
			w.options.Name = name
			w.options.Private = func(repository string) bool { return repository != "public" }
			var opt images.Options
			if name == "" {
				opt.Origin = remote.Origin(w.options.URL)
			}
			s, groups := newStore(t, opt)
			cache := w.startProxy(t, s, w.options.Private)
			for _, repository := range []string{"public", "secret", "deleted"} {
				w.upstream.image(t, repository+":1", []byte(repository))
				cache.pullImage(repository, "1")
			}
			synctest.Wait()
			cache.Close()
			deleted := path.Join(name, "deleted")
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, deleted, imagestest.Resolve(t, s, deleted, "1"), ""))

			private := func() []string {
				time.Sleep(time.Second)
				s := imagestest.Open(t, groups, store.Options{}, images.Options{})
				require.NoError(t, s.CheckOrigin(t.Context()))
				time.Sleep(time.Second)
				imagestest.PutImage(t, s, path.Join(name, "pushed"), 1, "1")
				former := mirror.NewFormer(s, t.Context)
				return slices.DeleteFunc([]string{"deleted", "new", "public", "pushed", "secret"}, func(repository string) bool {
					return !former.MayBePrivate(path.Join(name, repository))
				})
			}
			require.Equal(t, []string{"deleted", "secret"}, private())
			groups.Damage(1, db.PrivateList)
			require.Subset(t, private(), []string{"deleted", "secret"})
			require.Subset(t, []string{"deleted", "public", "secret"}, private())
		})
	}
}
