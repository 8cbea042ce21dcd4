package mirror_test

import (
	"net/http"
	"testing"
	"testing/synctest"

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

// Earlier versions cached whatever the login of a proxy could read.
func TestProxyMarksItsRepositoriesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoginWorld(t, 0)
		w.options.Name = ""
		store, _ := newStore(t, images.Options{Origin: remote.Origin(w.options.URL)})
		start := func(private func(string) bool) *testMirror {
			w.options.Private = private
			m, err := mirror.New(store, w.options)
			require.NoError(t, err)
			t.Cleanup(m.Close)
			m.StartMarking()
			synctest.Wait()
			return virtualClient(t, m, api.New(m, api.Options{}))
		}
		w.upstream.image(t, "public:1", []byte("public"))
		w.upstream.image(t, "secret:1", []byte("private"))
		earlier := start(nil)
		earlier.pullImage("public", "1")
		earlier.pullImage("secret", "1")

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

func TestPublicCacheHidesWhatAnotherProcessAdds(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	r, err := mirror.NewRegistries(s, nil)
	require.NoError(t, err)
	r.OnlyUpstreams = true
	image := imagestest.PutImage(t, s, "shop/app", 1, "1")

	_, err = r.Tagged(t.Context(), "shop/app", "1")
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = r.Manifest(t.Context(), "shop/app", image.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = r.RequestBlob(t.Context(), images.BlobRequest{Repository: "shop/app", Digest: image.Document().Config.Digest})
	require.ErrorIs(t, err, images.ErrBlobUnknown)
	_, _, err = r.Tags(t.Context(), "shop/app", "", 10)
	require.ErrorIs(t, err, images.ErrNameUnknown)
	require.True(t, r.Withholds(t.Context(), "shop/app"))
}
