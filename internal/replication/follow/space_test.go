package follow_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// fillDisk makes a site refuse the chunks of layers until makeRoom is called. As on a real disk,
// small records still fit.
func (s *site) fillDisk() (makeRoom func()) {
	var hasRoom atomic.Bool
	s.restart(fullDisk{s.disk, &hasRoom}, api.Options{})
	return func() { hasRoom.Store(true) }
}

type fullDisk struct {
	kv.Store
	hasRoom *atomic.Bool
}

func (d fullDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if len(slices.Concat(w.Data...)) > 64<<10 && !d.hasRoom.Load() {
		return kv.ErrNoSpace
	}
	return d.Store.Write(ctx, group, key, w)
}

// countDownloads counts the requests for the first layers of the images, whole or as deltas.
func (s *site) countDownloads(of ...registrytest.Manifest) *atomic.Int64 {
	var downloads atomic.Int64
	s.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		for _, m := range of {
			if strings.HasSuffix(r.URL.Path, m.Blobs[1].Digest.String()) {
				downloads.Add(1)
			}
		}
		registry.ServeHTTP(w, r)
	})
	return &downloads
}

func TestImageThatDoesNotFitIsNotDownloaded(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		var free atomic.Int64
		free.Store(100 << 10)
		large := build("amd64", "1", 200<<10, "large")
		source.pushManifest("app", large, "large")
		downloads := source.countDownloads(large)
		f := local.follow(source, func(o *follow.Options) { o.Free = free.Load })
		run(t, f)
		time.Sleep(30 * time.Minute)
		small := source.push("app", "small")
		time.Sleep(30*time.Minute + time.Second)
		require.Zero(t, downloads.Load())
		require.Equal(t, small.Digest, readTag(local.Store, "app:small"))
		require.Equal(t, follow.StateAttention, f.Status().State)
		require.Contains(t, told(f.Status()), "app tag large: the disk is too full for 200 KiB of layers; free some space")

		free.Store(300 << 10)
		time.Sleep(time.Minute)
		require.Equal(t, source.tags(), local.tags())
		require.Equal(t, follow.StateInSync, f.Status().State)
	})
}

func TestPlatformsAreNotReadAgainUntilTheyMayFit(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		platform := build("amd64", "1", 20<<10, "app")
		source.pushManifest("app", registrytest.Index(platform, build("arm64", "1", 20<<10, "app")), "v1")
		var reads, free atomic.Int64
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.HasSuffix(r.URL.Path, "/manifests/"+platform.Digest.String()) {
				reads.Add(1)
			}
			registry.ServeHTTP(w, r)
		})
		free.Store(30 << 10)
		f := local.follow(source, func(o *follow.Options) { o.Free = free.Load })
		for range 5 {
			require.Equal(t, 1, f.Pass(t.Context()).Problems)
			require.Contains(t, told(f.Status()), "the disk is too full")
			time.Sleep(time.Minute)
		}
		require.EqualValues(t, 1, reads.Load())

		free.Store(50 << 10)
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestStoredPartOfLayerNeedsNoSpace(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		image := build("amd64", "1", largeLayer, "app")
		layer := image.Blobs[1]
		source.pushManifest("app", image, "latest")
		free := int64(2 * largeLayer)
		f := local.follow(source, func(o *follow.Options) { o.Free = func() int64 { return free } })
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			switch {
			case !strings.HasSuffix(r.URL.Path, layer.Digest.String()):
				registry.ServeHTTP(w, r)
			case r.Header.Get("Range") == "":
				breakHalfway(w, r, layer.Content)
			default:
				w.WriteHeader(http.StatusForbidden)
			}
		})
		require.Equal(t, 1, f.Pass(t.Context()).Problems)

		source.intercept(nil)
		free = largeLayer * 3 / 4
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}

// limitDisk returns an option that leaves a follower room for the given number of further bytes.
func (s *site) limitDisk(room int64) func(*follow.Options) {
	var free atomic.Int64
	free.Store(room)
	s.restart(limitedDisk{s.disk, &free}, api.Options{})
	return func(o *follow.Options) { o.Free = free.Load }
}

// limitedDisk counts and limits only the chunks of layers.
type limitedDisk struct {
	kv.Store
	free *atomic.Int64
}

func (d limitedDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	size := int64(len(slices.Concat(w.Data...)))
	if size > 16<<10 && d.free.Add(-size) < 0 {
		d.free.Add(size)
		return kv.ErrNoSpace
	}
	return d.Store.Write(ctx, group, key, w)
}

func TestBacklogCompletesTheImagesThatFit(t *testing.T) {
	const size = 400 << 10
	shapes := map[string]func(name string) registrytest.Manifest{
		"one layer":  func(name string) registrytest.Manifest { return build("amd64", "1", size, name) },
		"two layers": func(name string) registrytest.Manifest { return build("amd64", "1", size/2, name, name+"2") },
		"two platforms": func(name string) registrytest.Manifest {
			return registrytest.Index(build("amd64", "1", size/2, name), build("arm64", "1", size/2, name))
		},
	}
	limits := map[string]func(local *site, room int64) func(*follow.Options){
		"disk": (*site).limitDisk,
		"quota": func(local *site, room int64) func(*follow.Options) {
			local.SetRules(imagestest.Quota(policy.Quota{Name: "shop", Prefix: "shop", Bytes: room}))
			return func(*follow.Options) {}
		},
	}
	longtest.Skip(t)
	for shape, newImage := range shapes {
		for name, limit := range limits {
			t.Run(shape+"/"+name, func(t *testing.T) {
				inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
					for i := range 5 {
						source.pushManifest(fmt.Sprint("shop/app", i), newImage(fmt.Sprint(i)), "v1")
					}
					source.pushManifest("shop/huge", build("amd64", "1", 3*size, "huge"), "v1")
					source.push("shop/small", "v1")
					sent := source.slowLayers()
					f := local.follow(source, limit(local, 11*size/4))
					run(t, f)
					time.Sleep(20 * time.Minute)
					require.Len(t, local.tags(), 3)
					require.Contains(t, local.tags(), "shop/small:v1")
					require.Less(t, sent.Load(), int64(9*size/4), "no other layer was downloaded")
					require.Regexp(t, "disk is too full|quota exceeded", told(f.Status()))
				})
			})
		}
	}
}

func TestSharedLayerIsAdmittedOnce(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		base := registrytest.RebuiltLayer("base", "1", 100<<10)
		push := func(name string) {
			source.pushManifest("shop/"+name, registrytest.ImageFor("amd64", base, registrytest.Layer(name)), "v1")
		}
		push("a")
		push("b")
		source.slowLayers()
		withLimit := local.limitDisk(150 << 10)
		local.SetRules(imagestest.Quota(policy.Quota{Name: "shop", Prefix: "shop", Bytes: 150 << 10}))
		f := local.follow(source, withLimit, func(o *follow.Options) { o.Interval = time.Hour })
		pass(t, f)
		push("c")
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}

// The stored part of a running download counts as used space, and so must not stay reserved.
func TestReservationShrinks(t *testing.T) {
	longtest.Skip(t)
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		layer := registrytest.Layer(imagestest.Random(24<<20, 1))
		source.pushManifest("large", registrytest.ImageFor("amd64", layer), "v1")
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if !strings.HasSuffix(r.URL.Path, layer.Digest.String()) {
				registry.ServeHTTP(w, r)
				return
			}
			w.Write(layer.Content[:23<<20])
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		run(t, local.follow(source, local.limitDisk(46<<20), func(o *follow.Options) { o.Interval = time.Second }))
		time.Sleep(5 * time.Second)
		source.pushManifest("small", registrytest.Image(imagestest.Random(1<<20, 2)), "v1")
		time.Sleep(5 * time.Second)
		require.Contains(t, local.tags(), "small:v1")
	})
}

// Two images that fail in the same pass would otherwise also be retried together, for ever.
func TestBrokenImageDoesNotKeepTheQuota(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		broken, intact := build("amd64", "1", 100<<10, "broken"), build("amd64", "1", 100<<10, "intact")
		source.pushManifest("shop/broken", broken, "v1")
		source.pushManifest("shop/intact", intact, "v1")
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.Contains(r.URL.Path, "/intact/manifests/") {
				time.Sleep(time.Second) // The broken image is always admitted first.
			}
			if strings.HasSuffix(r.URL.Path, broken.Blobs[1].Digest.String()) {
				time.Sleep(10 * time.Second)
				w.WriteHeader(http.StatusForbidden)
				return
			}
			registry.ServeHTTP(w, r)
		})
		local.SetRules(imagestest.Quota(policy.Quota{Name: "shop", Prefix: "shop", Bytes: 150 << 10}))
		run(t, local.follow(source))
		time.Sleep(10 * time.Minute)
		require.Equal(t, intact.Digest, readTag(local.Store, "shop/intact:v1"))
	})
}

// The number of downloads grows neither with the polls nor with the images.
func TestUnknownFreeSpaceBacksOff(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		var large []registrytest.Manifest
		for i := range 12 {
			large = append(large, build("amd64", "1", 200<<10, fmt.Sprint(i)))
			source.pushManifest("app", large[i], fmt.Sprint("v", i))
		}
		downloads := source.countDownloads(large...)
		makeRoom := local.fillDisk()
		f := local.follow(source)
		run(t, f)
		time.Sleep(50 * time.Minute)
		small := source.push("app", "small")
		time.Sleep(2 * time.Minute)
		const rounds, slots = 7, 4
		require.LessOrEqual(t, downloads.Load(), int64(rounds*slots))
		require.Equal(t, small.Digest, readTag(local.Store, "app:small"))
		require.Contains(t, told(f.Status()), "no space left")

		makeRoom()
		time.Sleep(16 * time.Minute)
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestFullDiskEndsDeltaWithoutFallback(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		s.replicate(build("amd64", "1", smallLayer, "app"), "latest")
		second := build("amd64", "2", smallLayer, "app")
		s.source.pushManifest("app", second, "latest")
		downloads := s.source.countDownloads(second)
		s.local.fillDisk()
		require.Contains(t, told(s.local.follow(s.source, withDeltas).Pass(t.Context())), "no space left")
		require.EqualValues(t, 1, downloads.Load())
	})
}

func TestImportIntoFullDiskDownloadsOnce(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, func(t *testing.T, source, local *site, _ *follow.Follower) {
		image := build("amd64", "1", 200<<10, "app")
		source.pushManifest("app", image, "latest")
		downloads := source.countDownloads(image)
		local.fillDisk()
		client, err := remote.NewClient(remote.ClientOptions{URL: source.url, Dial: source.dial})
		require.NoError(t, err)
		defer client.Close()
		_, err = importer.NewForRegistry(client, importer.Filter{}, local.Store, importer.Options{}).Run(t.Context())
		require.ErrorIs(t, err, kv.ErrNoSpace)
		require.EqualValues(t, 1, downloads.Load())
	})
}
