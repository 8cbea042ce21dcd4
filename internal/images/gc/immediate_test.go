package gc_test

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Immediate garbage collection frees the manifests and blobs that only deleted images use, and
// keeps everything else.
func TestReviewNow(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		config, base := imagestest.PutBlob(t, a.Store, "r", []byte("{}")), imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))
		put := func(seed uint64, tags ...string) *db.Manifest {
			return a.Put("r", imagestest.Image(t, config, nil, base, imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, seed))), tags...)
		}
		kept, child := put(2, "kept"), put(3)
		index := imagestest.PutIndex(t, a.Store, "r", "index", child)
		awaited := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 4)) // a blob whose manifest may still be pushed
		a.Advance(time.Minute)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
		before := a.Keys("chunk:")

		dry := imagestest.RunGC(t, a.Store, gc.RunOptions{DryRun: true, Now: true})
		require.Equal(t, before, a.Keys("chunk:"))
		got := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
		require.Equal(t, dry, got)
		require.Equal(t, 2, got.RemovedManifests)
		require.Equal(t, 1, got.Manifests, "the child")
		require.Equal(t, 2, got.Erased)
		require.Equal(t, 1, got.Blobs)
		require.EqualValues(t, 300_000, got.Bytes)
		require.Equal(t, before/4*3, a.Keys("chunk:"), "now, and not after hours")
		imagestest.RequireComplete(t, a.Store, "r", kept)
		imagestest.ReadBlob(t, a.Store, "r", awaited.Digest)
		_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: index.Digest})
		require.ErrorIs(t, err, images.ErrTooLate)

		a.Advance(2 * gc.PendingUseTimeout)
		imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
		require.Equal(t, before/2, a.Keys("chunk:"), "no manifest was pushed")
		imagestest.RequireComplete(t, a.Store, "r", kept)
		imagestest.RequireComplete(t, a.Store, "r", put(3, "again"))
		a.Pass(imagestest.Long)
		imagestest.RequireComplete(t, a.Store, "r", kept)
	}
}

// When the storage is full, the uploads that have been idle longest are removed, but never an
// upload that a client may still be using.
func TestUnfinishedUploadsMakeRoom(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	old, next, busy := a.Part(1, 300_000), a.Part(2, 400_000), a.Part(3, 500_000)
	list, err := gc.New(a.Store, gc.Options{}).UnfinishedUploads(t.Context())
	require.NoError(t, err)
	require.Len(t, list, 3)
	for i, id := range []string{old, next, busy} {
		require.Equal(t, id, list[i].ID)
		require.Equal(t, "r", list[i].Repository)
		require.EqualValues(t, 300_000+100_000*i, list[i].Bytes)
		require.Equal(t, list[i].Changed.Add(a.DB().Options().UploadExpiry), list[i].Expires)
	}
	n, _, err := gc.New(a.Store, gc.Options{}).FreeSpace(t.Context())
	require.NoError(t, err)
	require.Zero(t, n, "they are all at work")

	a.Advance(gc.MinUploadIdle)
	_, err = a.Append(t.Context(), "r", busy, 500_000, "", bytes.NewReader([]byte("more")))
	require.NoError(t, err)
	chunks := a.Keys("chunk:")
	n, freed, err := gc.New(a.Store, gc.Options{}).FreeSpace(t.Context())
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.EqualValues(t, 700_000, freed)
	require.Less(t, a.Keys("chunk:"), chunks, "and not after the grace period of the trash")
	for _, id := range []string{old, next} {
		_, err = a.Upload(t.Context(), "r", id)
		require.ErrorIs(t, err, images.ErrUploadUnknown)
	}
	whole := append(imagestest.Random(500_000, 3), "more"...)
	_, err = a.Finish(t.Context(), "r", busy, -1, nil, digest.FromBytes(whole), "")
	require.NoError(t, err)
	a.Pass(30)
}

// slowly is a reader that returns one byte per read, and calls the function pause before each read.
type slowly struct {
	left  []byte
	pause func()
}

func (r *slowly) Read(b []byte) (int, error) {
	if len(r.left) == 0 {
		return 0, io.EOF
	}
	r.pause()
	n := copy(b, r.left[:1])
	r.left = r.left[n:]
	return n, nil
}

// An upload is not removed while its client is still sending data, however slowly the data arrives.
func TestSlowUploadStays(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	slow := a.Part(1, 300_000)
	removed := 0
	for _, finish := range []bool{false, true} {
		left := a.Part(2, 300_000)
		rest := &slowly{left: []byte("and so on"), pause: func() {
			a.Advance(gc.MinUploadIdle / 2)
			n, _, err := gc.New(a.Store, gc.Options{}).FreeSpace(t.Context())
			require.NoError(t, err)
			removed += n
		}}
		if finish {
			whole := append(imagestest.Random(300_000, 1), "and so onand so on"...)
			_, err := a.Finish(t.Context(), "r", slow, -1, rest, digest.FromBytes(whole), "")
			require.NoError(t, err)
		} else {
			_, err := a.Append(t.Context(), "r", slow, -1, "", rest)
			require.NoError(t, err)
		}
		_, err := a.Upload(t.Context(), "r", left)
		require.ErrorIs(t, err, images.ErrUploadUnknown)
	}
	require.Equal(t, 2, removed)
	a.Pass(30)
}
