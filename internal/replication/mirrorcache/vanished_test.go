package mirrorcache_test

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/withdrawn"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// vanishing is a cache in a synctest bubble. Each image is in a repository with its number.
type vanishing struct {
	t     *testing.T
	store *images.Store
	cache *mirrorcache.Cache
	count int
}

func newVanishing(t *testing.T, opt mirrorcache.Options) *vanishing {
	time.Sleep(time.Until(images.ClockFloor))
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	return &vanishing{t: t, store: s, cache: mirrorcache.New(s, opt)}
}

// fetch caches an image with a layer of the given size, and lets an hour pass.
func (v *vanishing) fetch(size int, isVanished bool) images.ImageRef {
	ctx := v.t.Context()
	v.count++
	content := imagestest.Random(size, uint64(v.count))
	blob := imagestest.Describe(content, v1.MediaTypeImageConfig)
	manifest := imagestest.Image(v.t, blob, nil)
	image := images.ImageRef{Repository: fmt.Sprint("docker.io/", v.count), Tag: "1", Digest: imagestest.Describe(manifest, "").Digest}
	require.NoError(v.t, v.cache.Reserve(ctx, mirrorcache.Part{Repository: image.Repository, Digest: image.Digest, Size: int64(len(manifest)), Manifest: true}))
	_, err := v.store.PutManifest(ctx, image.Repository, images.PutManifest{Content: manifest, Tags: []string{"1"}, Origin: "docker.io"})
	require.NoError(v.t, err)
	part := mirrorcache.Part{Repository: image.Repository, Digest: blob.Digest, Size: blob.Size}
	require.NoError(v.t, v.cache.Reserve(ctx, part))
	_, err = v.store.PutBlob(ctx, image.Repository, bytes.NewReader(content), blob.Digest, "")
	require.NoError(v.t, err)
	v.cache.Keep(ctx, part)
	if isVanished {
		marks, err := withdrawn.Read(ctx, v.store, true)
		require.NoError(v.t, err)
		require.NoError(v.t, marks.Add(ctx, withdrawn.Mark{Image: image}))
	}
	time.Sleep(time.Hour)
	return image
}

func (v *vanishing) has(image images.ImageRef) bool {
	_, err := v.store.Manifest(v.t.Context(), image.Repository, image.Digest)
	return err == nil
}

func TestVanishedImagesAreEvictedLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVanishing(t, mirrorcache.Options{Space: 100_000})
		first, tooLarge, small := v.fetch(15_000, true), v.fetch(15_000, true), v.fetch(5_000, true)
		protections, err := v.cache.Protections(t.Context())
		require.NoError(t, err)
		require.Equal(t, map[images.ImageRef]mirrorcache.Protection{first: mirrorcache.EvictedLast, small: mirrorcache.EvictedLast}, protections)
		for range 20 {
			v.fetch(15_000, false)
		}
		require.Equal(t, []bool{true, false, true}, []bool{v.has(first), v.has(tooLarge), v.has(small)})
		v.fetch(90_000, false)
		require.Equal(t, []bool{false, true}, []bool{v.has(first), v.has(small)})
	})
}

func TestKeepSparesTheOldestVanishedImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVanishing(t, mirrorcache.Options{Keep: func(string) time.Duration { return time.Minute }})
		var list []images.ImageRef
		for i := range 202 {
			list = append(list, v.fetch(100, i > 0))
		}
		stop := v.cache.Start()
		time.Sleep(time.Minute)
		stop()
		for i, image := range list {
			require.Equal(t, i > 0 && i <= 200, v.has(image), i)
		}
	})
}
