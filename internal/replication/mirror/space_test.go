package mirror_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A cache of 64 kB holds a listed image of 12 kB, and four older images of 8 kB.
func TestWhatCannotFitEvictsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		layers      []int
		omitsLength bool
		fits        bool
	}{
		"larger than the space":                   {layers: []int{100_000}},
		"larger than the space, without a length": {layers: []int{100_000}, omitsLength: true},
		"larger than the rest":                    {layers: []int{60_000}},
		"larger than the rest, without a length":  {layers: []int{60_000}, omitsLength: true},
		"three layers":                            {layers: []int{30_000, 30_000, 30_000}},
		"layers that each fit the free space":     {layers: []int{12_000, 12_000, 12_000, 12_000, 12_000}},
		"fitting":                                 {layers: []int{24_000, 24_000}, fits: true},
		"fitting, without a length":               {layers: []int{24_000, 24_000}, omitsLength: true, fits: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, "upstream.example", 0)
				listed := []images.ImageRef{{Repository: "upstream.example/listed", Tag: "1"}}
				f.opt.Space = mirrorcache.New(f.store, mirrorcache.Options{Space: 64_000, Listed: listed})
				f.restart()
				f.pull(node{}, f.publish("listed:1", randomLayer(12_000, 0)))
				for i := range uint64(4) {
					f.pull(node{}, f.publish(fmt.Sprint("old:", i), randomLayer(8000, 1+i)))
				}
				time.Sleep(12 * time.Minute)

				var layers []registrytest.Blob
				for i, size := range c.layers {
					layers = append(layers, randomLayer(size, uint64(10+i)))
				}
				image := f.publish("large:1", layers...)
				if c.omitsLength {
					f.upstream.setFault(on("/blobs/", withoutLength(f.upstream)))
				}
				require.True(t, f.fetch(image, nil))
				var client sync.WaitGroup
				for _, b := range layers {
					client.Go(func() { assert.True(t, bytes.Equal(b.Content, f.do("GET", "large/blobs/"+b.Digest.String()).body)) })
				}
				client.Wait()
				f.gets("large/blobs/"+layers[0].Digest.String(), layers[0].Content[1000:], "Range", "bytes=1000-")
				f.downloads()

				stats, err := f.opt.Space.Measure(t.Context())
				require.NoError(t, err)
				notices, err := f.opt.Space.Notices(t.Context())
				require.NoError(t, err)
				require.LessOrEqual(t, stats.Bytes, stats.Space)
				require.Equal(t, c.fits, stats.Removed > 0, "%d images were evicted", stats.Removed)
				require.Equal(t, c.fits, len(notices) == 0, notices)
				require.Equal(t, !c.fits, slices.ContainsFunc(layers, func(b registrytest.Blob) bool { return !f.has("large", b) }))
			})
		})
	}
}

// withoutLength makes upstream omit Content-Length, as a proxy project of Harbor does.
func withoutLength(o *origin) fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		recorded := registrytest.Record(o.registry, r.Method, r.URL.Path, nil)
		w.(http.Flusher).Flush()
		w.Write(recorded.Body.Bytes())
		return true
	}
}

func TestRecentPullsLeaveNoRoomWithoutANotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "upstream.example", 64_000)
		old := f.publish("old:1", randomLayer(8000, 1))
		f.pull(node{}, old)
		time.Sleep(time.Hour)
		f.pull(node{}, f.publish("recent:1", randomLayer(40_000, 2)))
		next := f.publish("next:1", randomLayer(40_000, 3))
		f.pull(node{}, next)
		require.True(t, f.has("old", old.layers()[0]))
		notices, err := f.opt.Space.Notices(t.Context())
		require.NoError(t, err)
		require.Empty(t, notices)

		time.Sleep(time.Hour)
		f.pull(node{}, next)
		require.True(t, f.has("next", next.layers()[0]))
	})
}
