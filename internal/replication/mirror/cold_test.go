package mirror_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// blobMethods returns the methods of upstream's requests for blobs since the last call.
func (o *origin) blobMethods() (methods []string) {
	for _, request := range o.takeRequests() {
		if method, path, _ := strings.Cut(request, " "); strings.Contains(path, "/blobs/") {
			methods = append(methods, method)
		}
	}
	return methods
}

func TestColdPullSendsHeadOnlyIfNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		content := imagestest.Random(1000, 1)
		path := "/blobs/" + o.blob(t, "app", content).Digest.String()
		o.blob(t, "other", content)

		require.Equal(t, http.StatusOK, c.do("HEAD", "app"+path).StatusCode)
		require.Equal(t, []string{"HEAD"}, o.blobMethods(), "a HEAD downloads nothing")
		c.gets("app"+path, content)
		require.Equal(t, []string{"GET"}, o.blobMethods())
		c.gets("other"+path, content)
		require.Equal(t, []string{"HEAD"}, o.blobMethods(), "the blob is mounted")

		content = imagestest.Random(1000, 2)
		o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodGet {
				w.(http.Flusher).Flush()
				w.Write(content)
			}
			return r.Method == http.MethodGet
		})
		c.gets("app/blobs/"+o.blob(t, "app", content).Digest.String(), content)
		require.Equal(t, []string{"GET", "HEAD"}, o.blobMethods(), "the response has no length")
	})
}

// While upstream has not answered a GET, its download must not let other requests mount the blob.
func TestUnansweredDownloadConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		content := imagestest.Random(1000, 1)
		path := "/blobs/" + o.blob(t, "private", content).Digest.String()
		o.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.Contains(r.URL.Path, "/public/") {
				time.Sleep(10 * time.Second)
			}
			return false
		})
		var clients sync.WaitGroup
		isRefused := func(method string) {
			clients.Go(func() { assert.Equal(t, http.StatusNotFound, c.do(method, "public"+path).StatusCode) })
			time.Sleep(time.Second)
		}
		isRefused("GET")
		clients.Go(func() { assert.Equal(t, content, c.do("GET", "private"+path).body) })
		time.Sleep(time.Second)
		isRefused("GET")
		isRefused("HEAD")
		clients.Wait()
		require.NotContains(t, o.takeRequests(), "HEAD public"+path, "the later requests have waited for the download")
	})
}

// A download outlives a client that gives up, so that the retry joins it. Without a retry, it ends.
// Each download sends its request twice.
func TestDownloadWithoutHeadersNeedsAWaiter(t *testing.T) {
	for pause, wantGETs := range map[time.Duration]int{50 * time.Second: 2, 70 * time.Second: 4} {
		synctest.Test(t, func(t *testing.T) {
			o, c := virtualProxy(t)
			content := imagestest.Random(1000, 1)
			d := o.blob(t, "app", content).Digest
			o.setFault(on("/blobs/", func(_ http.ResponseWriter, r *http.Request) bool {
				return sleep.For(r.Context(), 5*time.Minute) != nil
			}))
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
			defer cancel()
			_, err := c.RequestBlob(ctx, images.BlobRequest{Repository: "app", Digest: d, WillRead: true})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			time.Sleep(pause)
			c.gets("app/blobs/"+d.String(), content)
			require.Len(t, o.blobMethods(), wantGETs)
		})
	}
}

func TestHeadWaitsForABusyUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		layer := o.blob(t, "app", []byte("layer"))
		o.setFault(on("/blobs/", func(_ http.ResponseWriter, r *http.Request) bool {
			return sleep.For(r.Context(), 5*time.Minute) != nil
		}))
		require.Equal(t, layer.Size, c.do("HEAD", "app/blobs/"+layer.Digest.String()).ContentLength)
	})
}

func TestSharedHeadNeedsAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		layer := o.blob(t, "app", []byte("layer"))
		var open atomic.Int64
		o.setFault(on("/blobs/", func(_ http.ResponseWriter, r *http.Request) bool {
			open.Add(1)
			defer open.Add(-1)
			<-r.Context().Done()
			return true
		}))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		_, err := c.RequestBlob(ctx, images.BlobRequest{Repository: "app", Digest: layer.Digest})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(50 * time.Second)
		require.EqualValues(t, 2, open.Load(), "a retry could still join the request and its repetition")
		time.Sleep(20 * time.Second)
		require.Zero(t, open.Load())
		o.setFault(nil)
		require.Equal(t, layer.Size, c.do("HEAD", "app/blobs/"+layer.Digest.String()).ContentLength)
	})
}

func TestResponseWithoutALengthHasALimit(t *testing.T) {
	for _, c := range []struct {
		name                string
		space, listed, sent int
		isStored            bool
	}{
		{"within the space", 100_000, 1000, 100_000, true},
		{"within twice the size", 60_000, 50_000, 100_000, true},
		{"beyond the space", 100_000, 1000, 400_000, false},
		{"beyond twice the size", 60_000, 50_000, 400_000, false},
		{"unlimited", 0, 1000, 400_000, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				content := imagestest.Random(c.sent, 1)
				layer := v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: digest.FromBytes(content), Size: int64(c.listed)}
				o, opt := virtualOrigin(t)
				o.image(t, "app:v1", []byte("layer"), func(m *v1.Manifest) { m.Layers[0] = layer })
				o.setFault(on("/blobs/", func(w http.ResponseWriter, r *http.Request) bool {
					for piece := range slices.Chunk(content, 10_000) {
						w.(http.Flusher).Flush()
						if r.Method == http.MethodHead || sleep.For(r.Context(), time.Second) != nil {
							break
						}
						w.Write(piece)
					}
					return true
				}))
				store, _ := newStore(t, images.Options{})
				opt.Name = "upstream.example"
				opt.Space = mirrorcache.New(store, mirrorcache.Options{Space: int64(c.space)})
				cache := startCacheOn(t, store, opt)
				cache.get("upstream.example/app/manifests/v1")
				cache.client.CloseIdleConnections() // Go would repeat a request that fails on a reused connection.
				cache.do("GET", "upstream.example/app/blobs/"+layer.Digest.String())
				time.Sleep(time.Minute)
				_, err := store.Blob(t.Context(), "upstream.example/app", layer.Digest)
				require.Equal(t, c.isStored, err == nil, err)
				if c.isStored {
					return
				}
				require.Less(t, cache.Stats().Bytes, uint64(120_000))
				require.False(t, cache.CanResume("app", layer.Digest), "its upload is deleted")
			})
		})
	}
}

// behindHarbor returns a cache with the manifest of app:v1, which misstates the layer's size by
// sizeError bytes. Harbor needs ten seconds for the layer, and allows one connection.
func behindHarbor(t *testing.T, layer []byte, sizeError int64) (*origin, *testMirror) {
	store, _ := newStore(t, images.Options{})
	o := newHandler(store)
	manifest := registrytest.ManifestOf(o.blob(t, "app", []byte("{}")), o.blob(t, "app", layer))
	manifest.Layers[0].Size += sizeError
	o.setFault(on("/manifests/v1", func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Content-Type", manifest.MediaType)
		w.Write(registrytest.JSON(manifest.MediaType, manifest).Content)
		return true
	}))
	far := linktest.Serve(t, linktest.Options{ConnectionRate: int64(len(layer) / 10)}, o)
	harbor := linktest.Serve(t, linktest.Options{}, remotetest.HarborProxy(far, true))
	c := startCache(t, mirror.Options{Name: "upstream.example", URL: linktest.URL, Dial: harbor.Dial})
	c.get("upstream.example/app/manifests/v1")
	t.Cleanup(func() { time.Sleep(time.Minute) }) // Harbor finishes its downloads.
	return o, c
}

func TestOversizedLayerWithoutALengthIsPassedThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := imagestest.Random(400_000, 1)
		o, opt := virtualOrigin(t)
		o.image(t, "app:v1", content)
		o.setFault(on("/blobs/", func(w http.ResponseWriter, _ *http.Request) bool {
			w.(http.Flusher).Flush()
			w.Write(content)
			return true
		}))
		store, _ := newStore(t, images.Options{})
		opt.Name = "upstream.example"
		opt.Space = mirrorcache.New(store, mirrorcache.Options{Disk: func() mirrorcache.Disk { return mirrorcache.Disk{Spare: 100_000, Free: 100_000} }})
		cache := startCacheOn(t, store, opt)
		cache.get("upstream.example/app/manifests/v1")
		d := digest.FromBytes(content)
		for range 2 {
			cache.gets("upstream.example/app/blobs/"+d.String(), content)
		}
		_, err := store.Blob(t.Context(), "upstream.example/app", d)
		require.ErrorIs(t, err, images.ErrBlobUnknown)
	})
}

func TestLayerWithoutALengthIsStreamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layer := imagestest.Random(1<<20, 1)
		o, c := behindHarbor(t, layer, 0)
		began := time.Now()
		resp, err := c.client.Get(c.url + "/v2/upstream.example/app/blobs/" + digest.FromBytes(layer).String())
		require.NoError(t, err)
		defer resp.Body.Close()
		require.Less(t, time.Since(began), 2*time.Second)
		require.EqualValues(t, len(layer), resp.ContentLength)
		got, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.True(t, bytes.Equal(layer, got))
		require.Len(t, o.blobMethods(), 2, "Harbor downloads twice for each GET")
	})
}

func TestWrongSizeInAManifestFailsOnlyTheFirstPull(t *testing.T) {
	for _, sizeError := range []int64{-1 << 19, -1, 1, 1 << 19} {
		synctest.Test(t, func(t *testing.T) {
			layer := imagestest.Random(1<<20, 1)
			o, c := behindHarbor(t, layer, sizeError)
			path := "upstream.example/app/blobs/" + digest.FromBytes(layer).String()
			require.ErrorIs(t, c.do("GET", path).err, io.ErrUnexpectedEOF, sizeError)
			o.setFault(dropsConnection)
			c.gets(path, layer)
		})
	}
}

// A manifest's size says nothing about whether upstream serves the layer.
func TestListedSizeConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layer := imagestest.Random(1000, 1)
		o, c := behindHarbor(t, layer, 0)
		o.setFault(on("/blobs/", respondsWith(http.StatusNotFound)))
		for _, method := range []string{"HEAD", "GET"} {
			require.Equal(t, http.StatusNotFound, c.do(method, "upstream.example/app/blobs/"+digest.FromBytes(layer).String()).StatusCode)
		}
	})
}
