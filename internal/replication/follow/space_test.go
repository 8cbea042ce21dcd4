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
