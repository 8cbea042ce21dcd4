package mirrorcache_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// imageSize is the approximate size of an image, and the free space that a smallDisk wants.
const imageSize = 10_000

// smallDisk holds a cache of ten images that may be evicted, and has room for three more.
type smallDisk struct {
	*mirrorcache.Cache
	t     *testing.T
	other atomic.Int64 // the bytes of downloads and of other programs
	// isStale means that measurements do not show evictions yet.
	isStale atomic.Bool
}

func withSmallDisk(t *testing.T, test func(*testing.T, *smallDisk)) {
	withImagesOfAge(t, time.Hour, test)
}

func withImagesOfAge(t *testing.T, age time.Duration, test func(*testing.T, *smallDisk)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(images.ClockFloor))
		s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
		d := &smallDisk{t: t}
		d.Cache = mirrorcache.New(s, mirrorcache.Options{Disk: d.measure, IsOnlyWriter: true})
		for i := range uint64(10) {
			repository := fmt.Sprint("docker.io/app", i)
			content := imagestest.Random(imageSize, i)
			layer := imagestest.PutBlob(t, s, repository, content)
			_, err := s.PutManifest(t.Context(), repository, images.PutManifest{Content: imagestest.Image(t, layer, nil), Origin: "docker.io"})
			require.NoError(t, err)
		}
		time.Sleep(age)
		defer d.Start()()
		synctest.Wait()
		test(t, d)
	})
}

func (d *smallDisk) measure() mirrorcache.Disk {
	free := 3*imageSize - d.other.Load()
	if !d.isStale.Load() {
		free += d.Stats().Removed * imageSize
	}
	return mirrorcache.Disk{Lacks: imageSize - free, Spare: free - imageSize, Free: free}
}

func layerOf(size int64) mirrorcache.Part {
	return mirrorcache.Part{Repository: "docker.io/model", Digest: digest.FromString(fmt.Sprint(size)), Size: size}
}

// requireEvicted lets time pass, and then checks the number of evicted images.
func (d *smallDisk) requireEvicted(after time.Duration, want int) {
	d.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	require.EqualValues(d.t, want, d.Stats().Removed)
}

func (d *smallDisk) notices() string {
	list, err := d.Notices(d.t.Context())
	require.NoError(d.t, err)
	return fmt.Sprint(list)
}

func TestLayerCannotEmptyTheCache(t *testing.T) {
	withSmallDisk(t, func(t *testing.T, d *smallDisk) {
		layer := layerOf(9 * imageSize)
		require.ErrorIs(t, d.Reserve(t.Context(), layer), mirrorcache.ErrNoSpace)
		d.requireEvicted(time.Hour, 0)
		require.Contains(t, d.notices(), "Enlarge the disk")

		layer.Received = func() int64 { return 7 * imageSize }
		require.NoError(t, d.Reserve(t.Context(), layer), "only the missing bytes count")
		d.Keep(t.Context(), layer)
		require.NotContains(t, d.notices(), "Enlarge the disk")
	})
}

func TestLayerIsNotAdmittedBeforeAnythingCanBeEvicted(t *testing.T) {
	withImagesOfAge(t, time.Minute, func(t *testing.T, d *smallDisk) {
		layer := layerOf(4 * imageSize)
		require.ErrorIs(t, d.Reserve(t.Context(), layer), mirrorcache.ErrNoSpace)
		require.NotContains(t, d.notices(), "Enlarge the disk")
		d.requireEvicted(10*time.Minute, 0)
		require.NoError(t, d.Reserve(t.Context(), layer))
	})
}

func TestEvictionFreesOnlyWhatAdmittedLayersNeed(t *testing.T) {
	withSmallDisk(t, func(t *testing.T, d *smallDisk) {
		layer := layerOf(6*imageSize - 100)
		layer.Received = d.other.Load
		require.NoError(t, d.Reserve(t.Context(), layer))
		d.requireEvicted(0, 4)
		for range 5 {
			d.other.Add(imageSize)
			d.requireEvicted(time.Minute, 4)
		}
		d.Release(t.Context(), layer)
		d.other.Store(6 * imageSize)
		d.requireEvicted(time.Hour, 4)
	})
}

func TestDemandIsNotMetTwice(t *testing.T) {
	withSmallDisk(t, func(t *testing.T, d *smallDisk) {
		d.isStale.Store(true)
		require.NoError(t, d.Reserve(t.Context(), layerOf(6*imageSize)))
		d.requireEvicted(10*time.Second, 4)
		require.NoError(t, d.Reserve(t.Context(), layerOf(100)), "the demand refuses no other download")
		d.requireEvicted(10*time.Second, 5)
	})
}

func TestCacheManagesTheDiskUnlessEvictionFails(t *testing.T) {
	withSmallDisk(t, func(t *testing.T, d *smallDisk) {
		d.other.Store(3 * imageSize)
		d.requireEvicted(time.Hour, 1)
		require.True(t, d.Stats().ManagesDisk)

		d.other.Store(13 * imageSize)
		d.requireEvicted(4*time.Minute, 10)
		require.True(t, d.Stats().ManagesDisk)
		time.Sleep(2 * time.Minute)
		require.False(t, d.Stats().ManagesDisk)
		require.ErrorIs(t, d.Reserve(t.Context(), layerOf(100)), mirrorcache.ErrNoSpace)

		d.other.Store(0)
		require.NoError(t, d.Reserve(t.Context(), layerOf(100)), "the last measurement is out of date")
		require.True(t, d.Stats().ManagesDisk)
	})
}
