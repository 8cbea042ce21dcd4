//go:build full

package calendar

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	smallDiskSize = 96 << 20
	pureCache     = `
mirror:
  only: true
  images: [up.example/listed:1]
  registries: [{name: up.example, url: %q, username: node, password: %q, private: ["**"], connections: 1}]`
)

// forgottenCache is a pure cache on a small disk, without any other limit.
type forgottenCache struct {
	*site
	upstream *site
	disk     string
	link     *slowLink
	builds   uint64
}

// mountSmallDisk returns an empty file system of smallDiskSize, or skips the test.
func mountSmallDisk(t *testing.T) string {
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, fmt.Sprint("size=", smallDiskSize)); err != nil {
		t.Skip("cannot mount a small file system:", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
	return disk
}

// In a year, the cache downloads three times its disk. Nobody ever pulls the listed image.
func TestCalendarOfSmallDisk(t *testing.T) {
	longtest.Skip(t)
	disk := mountSmallDisk(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		c := &forgottenCache{upstream: startSite(t, ""), disk: disk}
		listed := c.publish("listed", 1<<20)
		c.link = newSlowLink(t, c.upstream.url)
		c.site = newSiteIn(t, filepath.Join(disk, "data"), "", fmt.Sprintf(pureCache, c.link.URL, password))
		c.start()
		require.Eventually(t, func() bool { return c.stores(listed.Blobs[1]) }, time.Minute, 20*time.Millisecond)

		var weekly []registrytest.Manifest
		fullWeeks := 0
		for week := 1; week <= 52; week++ {
			switch week {
			case 3:
				c.upstream.ci.Expect(http.StatusAccepted, http.MethodDelete, "/v2/listed/manifests/"+listed.Digest.String(), nil)
			case 26:
				c.passOversizedLayer(weekly)
			case 30:
				c.restartInDownload()
			case 36:
				c.yieldToAnotherProgram()
			}
			repository := fmt.Sprint("week", week)
			image := c.publish(repository, 5<<20)
			c.pull(repository, image)
			weekly = append(weekly, image)
			c.wait(7 * day)
			require.True(t, c.stores(image.Blobs[1]), "week %d: the newest image is not cached", week)
			require.Empty(t, c.status().Status(t).Problems, "week %d", week)
			if c.free() < smallDiskSize/10 {
				fullWeeks++
			}
		}
		require.Positive(t, fullWeeks)
		require.False(t, c.stores(weekly[0].Blobs[1]))
		c.pull("listed", listed)
		require.Empty(t, c.status().Status(t).Problems)
	})
}

// publish pushes an image with one layer to upstream.
func (c *forgottenCache) publish(repository string, size int) registrytest.Manifest {
	c.builds++
	return c.upstream.ci.Push(repository, registrytest.Image(imagestest.Random(size, c.builds)), "1")
}

// pull lets time pass while a client pulls an image.
func (c *forgottenCache) pull(repository string, image registrytest.Manifest) {
	done := make(chan error, 1)
	go func() { done <- c.node.TryPull("up.example/"+repository, "1", image) }()
	for len(done) == 0 {
		clocktest.Advance(c.t, 2*time.Second)
	}
	require.NoError(c.t, <-done)
}

// wait lets a period pass. The short steps are for eviction and compaction.
func (c *forgottenCache) wait(period time.Duration) {
	clocktest.Advance(c.t, 2*time.Second, 11*time.Second, period, 11*time.Second, 31*time.Second)
}

func (c *forgottenCache) free() int {
	var fs syscall.Statfs_t
	require.NoError(c.t, syscall.Statfs(c.disk, &fs))
	return int(fs.Bavail) * int(fs.Bsize)
}

func (c *forgottenCache) passOversizedLayer(others []registrytest.Manifest) {
	countCached := func() (n int) {
		for _, image := range others {
			if c.stores(image.Blobs[1]) {
				n++
			}
		}
		return n
	}
	before := countCached()
	c.pull("oversized", c.publish("oversized", smallDiskSize*2/3))
	c.wait(time.Hour)
	require.Equal(c.t, before, countCached(), "the oversized layer has evicted images")
	require.Contains(c.t, fmt.Sprint(c.status().Status(c.t).Notices), "mirror-layer-too-large")
}

func (c *forgottenCache) restartInDownload() {
	model := c.publish("model", 32<<20)
	layer := model.Blobs[1]
	c.node.Expect(http.StatusOK, http.MethodGet, "/v2/up.example/model/manifests/1", nil)
	c.node.Expect(http.StatusPartialContent, http.MethodGet, "/v2/up.example/model/blobs/"+layer.Digest.String(), nil, "Range", "bytes=-1")
	c.link.lastRange.Store(new(""))
	clocktest.Advance(c.t, time.Second)
	c.stop()
	c.start()
	c.pull("model", model)
	require.True(c.t, c.stores(layer))
	require.Regexp(c.t, `^bytes=[1-9]\d*-$`, *c.link.lastRange.Load(), "the download has not resumed")
}

// yieldToAnotherProgram lets a file take whatever the cache frees.
func (c *forgottenCache) yieldToAnotherProgram() {
	other, err := os.Create(filepath.Join(c.disk, "other"))
	require.NoError(c.t, err)
	defer other.Close()
	for range 20 {
		_, err := other.Write(make([]byte, max(c.free()-smallDiskSize/100, 0)))
		require.NoError(c.t, err)
		c.wait(time.Minute)
	}
	c.wait(5 * time.Minute)
	c.status().Rehearse(c.t, "storage-nearly-full", func(problem.Problem) {
		require.NoError(c.t, other.Truncate(0))
		c.wait(time.Minute)
	})
}

// slowLink forwards requests to a registry, and pauses each long response after its first MiB. A
// layer would otherwise fill the disk before the simulated time lets eviction make room.
type slowLink struct {
	*httptest.Server
	lastRange atomic.Pointer[string]
}

func newSlowLink(t *testing.T, registry string) *slowLink {
	target, err := url.Parse(registry)
	require.NoError(t, err)
	link := new(slowLink)
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.FlushInterval = -1
	forward.ModifyResponse = func(r *http.Response) error {
		if wanted := r.Request.Header.Get("Range"); wanted != "" {
			link.lastRange.Store(&wanted)
		}
		if r.ContentLength > 1<<20 {
			r.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(io.LimitReader(r.Body, 1<<20), pause{r.Request}, r.Body), r.Body}
		}
		return nil
	}
	link.Server = httptest.NewServer(forward)
	t.Cleanup(link.Close)
	return link
}

// pause is an empty reader that takes 20 seconds, unless the request is canceled.
type pause struct{ *http.Request }

func (p pause) Read([]byte) (int, error) {
	return 0, cmp.Or(sleep.For(p.Context(), 20*time.Second), io.EOF)
}
