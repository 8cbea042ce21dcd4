package mirror_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// startPublicCache mirrors every repository of upstream.example but "excluded".
func startPublicCache(t *testing.T) (*origin, *testMirror, *mirror.Registries) {
	o, opt := virtualOrigin(t)
	s, _ := newStore(t, images.Options{})
	opt.Name = "upstream.example"
	opt.Space = mirrorcache.New(s, mirrorcache.Options{})
	r, err := mirror.NewRegistries(s, []mirror.Registry{{Options: opt, Has: func(name string) bool { return name != "excluded" }}})
	require.NoError(t, err)
	t.Cleanup(r.Close)
	r.HidePushed()
	return o, virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{Withholds: r.Withholds, Followable: s})), r
}

// Another process pushes while the cache runs.
func TestPublicCacheServesNothingThatWasPushed(t *testing.T) {
	for _, name := range []string{"shop/app", "upstream.example/local", "upstream.example/app", "upstream.example/excluded"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, cache, r := startPublicCache(t)
				public, _ := o.image(t, "app:1", []byte("public"))
				cache.pullImage("upstream.example/app", "1")
				require.False(t, r.Withholds(t.Context(), "upstream.example/app"))

				loose := imagestest.PutBlob(t, r.Store, name, []byte("without an image"))
				require.Equal(t, http.StatusNotFound, cache.do("GET", name+"/blobs/"+loose.Digest.String()).StatusCode)
				image := imagestest.PutImage(t, r.Store, name, 1, "local-tag")
				signature := imagestest.Attach(t, r.Store, name, image, "signature")
				layer := image.Document().Layers[0].Digest.String()
				requireHidden := func() {
					t.Helper()
					for _, path := range []string{"manifests/local-tag", "manifests/" + image.Digest.String(), "blobs/" + layer, "blobs/" + loose.Digest.String()} {
						for _, method := range []string{"GET", "HEAD"} {
							require.GreaterOrEqual(t, cache.do(method, name+"/"+path).StatusCode, 400, path)
						}
					}
					require.NotContains(t, string(cache.do("GET", name+"/tags/list").body), "local-tag")
					require.NotContains(t, string(cache.do("GET", name+"/referrers/"+image.Digest.String()).body), signature.Digest)
					require.NotContains(t, string(cache.get("_catalog").body), name)
					require.Equal(t, public, cache.pullImage("upstream.example/app", "1"))
				}
				requireHidden()

				o.setFault(on("/blobs/"+layer, func(w http.ResponseWriter, r *http.Request) bool {
					return r.Method == http.MethodHead && respondsWith(http.StatusOK, "Content-Length", "1000")(w, r)
				}))
				cache.do("HEAD", "upstream.example/other/blobs/"+layer)
				require.Equal(t, http.StatusNotFound, cache.do("GET", "upstream.example/other/blobs/"+layer).StatusCode, "no mount")

				o.setFault(dropsConnection)
				time.Sleep(time.Minute)
				requireHidden()
				require.NoError(t, imagestest.DeleteManifest(t.Context(), r, name, signature.Digest, ""))
				require.NoError(t, imagestest.DeleteManifest(t.Context(), r, name, image.Digest, ""))
				requireHidden()
			})
		})
	}
}

func TestPublicCacheServesUpstreamInPlaceOfPushedImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "upstream.example/app"
		o, cache, r := startPublicCache(t)
		public := imagestest.PutImage(t, o.Store, "app", 1, "1")
		pushed := imagestest.PutImage(t, r.Store, name, 2, "1")
		imagestest.PutImage(t, o.Store, "app", 3, "copy")
		copied := imagestest.PutImage(t, r.Store, name, 3)
		for range 2 {
			require.Equal(t, public.Digest, cache.pullImage(name, "1"))
			require.Equal(t, copied.Digest, cache.pullImage(name, "copy"))
			synctest.Wait()
		}

		require.Equal(t, pushed.Digest, imagestest.Resolve(t, r.Store, name, "1"))
		stored, err := r.Store.Manifest(t.Context(), name, copied.Digest)
		require.NoError(t, err)
		require.Empty(t, stored.Origin, "eviction must not take it")
	})
}

func TestPublicCacheServesFetchedBlobsDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "upstream.example/app"
		o, cache, r := startPublicCache(t)
		loose := name + "/blobs/" + o.blob(t, "app", []byte("loose")).Digest.String()
		cache.gets(loose, []byte("loose"))
		synctest.Wait()
		// The import of a cache's export keeps the origin, but does not list the blobs as cached.
		content := imagestest.Image(t, imagestest.PutBlob(t, r.Store, name, []byte("{}")), nil, imagestest.PutBlob(t, r.Store, name, []byte("layer")))
		imported, err := r.Store.PutManifest(t.Context(), name, images.PutManifest{Content: content, Tags: []string{"1"}, Origin: "upstream.example"})
		require.NoError(t, err)

		o.setFault(dropsConnection)
		cache.gets(loose, []byte("loose"))
		require.Equal(t, imported.Digest, cache.pullImage(name, "1"))
		require.Contains(t, string(cache.get(name+"/tags/list").body), `"1"`)
		require.Contains(t, string(cache.get("_catalog").body), name)
	})
}
