package gc_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Garbage appears in the measurement until it is removed. A blob is not garbage if another image or
// repository uses it, or if it belongs to a push in progress.
func TestGarbage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	garbage := func() gc.Garbage {
		g, err := gc.New(a.Store, gc.Options{}).Garbage(t.Context())
		require.NoError(t, err)
		return g
	}
	deleted := imagestest.PutImage(t, a.Store, "r", 1, "v1") // 1100 bytes in two blobs
	imagestest.PutImage(t, a.Store, "r", 2, "v2")
	shared := imagestest.PutImage(t, a.Store, "r", 3, "v3")
	imagestest.PutImage(t, a.Store, "other", 3, "v3")
	imagestest.PutBlob(t, a.Store, "r", imagestest.Random(5000, 9))
	require.Zero(t, garbage())
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", deleted.Digest, ""))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", shared.Digest, ""))
	a.Advance(90 * time.Minute)
	want := gc.Garbage{Blobs: 3, Bytes: 1100 + 5000 + deleted.Size + shared.Size}
	require.Equal(t, want, garbage())
	inParts, err := gc.New(a.Store, gc.Options{}).GarbageInParts(t.Context(), 5, true)
	require.NoError(t, err)
	require.Equal(t, want, inParts)
	a.Pass(3)
	require.Equal(t, 6100, int(garbage().Bytes), "the manifests are erased, and the blobs are condemned")
	a.Pass(imagestest.Long)
	require.Zero(t, garbage())

	large := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 10))
	require.NoError(t, a.DeleteBlob(t.Context(), "r", large.Digest))
	trash := int64(0)
	for range imagestest.Long {
		a.Pass(1)
		trash = max(trash, garbage().Trash)
	}
	require.EqualValues(t, 256<<10, trash, "the trash holds all content except the part that is inline in the record")
	require.Zero(t, garbage())
}

// After a large import, the amount of garbage is estimated from a sample.
func TestGarbageIsEstimated(t *testing.T) {
	mem := imagestest.NewMemStore(1)
	a := imagestest.NewRegistry(t, mem)
	const blobs, size = 1000, 100
	for seed := range blobs {
		imagestest.PutBlob(t, a.Store, "r", imagestest.Random(size, uint64(seed)))
	}
	a.Advance(90 * time.Minute)
	g, err := gc.New(a.Store, gc.Options{}).GarbageInParts(t.Context(), blobs/4, false)
	require.NoError(t, err)
	require.InDelta(t, blobs, g.Blobs, blobs/4)
	require.NotEqual(t, blobs, g.Blobs, "a part was read")
	require.EqualValues(t, size*g.Blobs, g.Bytes)
}

func TestLastReviewDueAgreesWithPending(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	c := gc.New(a.Store, gc.Options{})
	for seed := range 3 {
		_, _, want, err := c.Pending(t.Context(), nil)
		require.NoError(t, err)
		got, err := c.LastReviewDue(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, got)
		require.Equal(t, seed == 0, got.IsZero())
		imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, uint64(seed)))
		a.Advance(time.Hour)
	}
}
