package gc_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// All size measurements agree with each other. A deleted multi-platform image immediately counts as
// deleted, together with its attachments. Children of the image that are still in use do not count
// as deleted.
func TestSizesAgree(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	c := gc.New(a.Store, gc.Options{})
	measure := func(tags, manifests int) (used, unused int64) {
		t.Helper()
		list, total, err := usage.New(a.Store).Space(t.Context(), "", true)
		require.NoError(t, err)
		counted, err := a.Usage(t.Context(), "r", 100)
		require.NoError(t, err)
		overview, err := a.Overview(t.Context(), "r")
		require.NoError(t, err)
		require.Equal(t, images.Usage{Tags: tags, Manifests: manifests, Bytes: list[0].Bytes}, counted)
		require.Equal(t, usage.Space{Repository: "r", Tags: tags, Manifests: manifests, Bytes: total.Bytes - total.Unused, Unique: counted.Bytes}, list[0])
		require.Equal(t, tags, overview.Tags)
		return counted.Bytes, total.Unused
	}
	kept, child := imagestest.PutImage(t, a.Store, "r", 1, "kept"), imagestest.PutImage(t, a.Store, "r", 2)
	index := imagestest.PutIndex(t, a.Store, "r", "index", kept, child)
	size := imageSize(t, a.Store, index.Digest)
	used, _ := measure(2, 3)
	require.Equal(t, size, used)

	imagestest.Sign(t, a.Store, "r", index, ".sig", 3)
	imagestest.Sign(t, a.Store, "r", child, ".sig", 4)
	imagestest.Attach(t, a.Store, "r", child, "sbom")
	before, _ := measure(2, 6)

	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
	used, unused := measure(1, 1)
	size = imageSize(t, a.Store, kept.Digest)
	require.Equal(t, size, used)
	require.Equal(t, before-used-index.Size, unused)
	for _, most := range []int{2, 1000} {
		garbage, err := c.GarbageInParts(t.Context(), most, true)
		require.NoError(t, err)
		require.Equal(t, before-used, garbage.Bytes)
	}
	_, _, garbage, err := usage.New(a.Store).SpaceAndGarbage(t.Context(), false)
	require.NoError(t, err)
	require.Equal(t, before-used, garbage.Bytes)
	for range imagestest.Long {
		a.Pass(1)
		used, _ = measure(1, 1)
		require.Equal(t, size, used)
	}
}

// An index that was imported without some of its platforms is treated as intact, and can be
// restored. Its size is the size of the platforms that were imported.
func TestPartialIndex(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	child := imagestest.PutImage(t, a.Store, "r", 1)
	absent := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("absent"), Size: 400}
	index, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Index(t, imagestest.PointTo(child), absent), Tags: []string{"1"}, Imported: true})
	require.NoError(t, err)
	require.Empty(t, a.Fsck(false))
	size := imageSize(t, a.Store, index.Digest)
	require.Equal(t, index.Size+child.Size+1100, size)

	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "1"})
	require.NoError(t, err)
	require.Empty(t, a.Fsck(false))

	a.Groups.Lose(t, "manifest:r@"+string(child.Digest))
	var problems []string
	for _, f := range a.Fsck(false) {
		problems = append(problems, string(f.Problem))
	}
	require.Contains(t, problems, "missing manifest", "a platform that was there is still missed")
}

func TestEmptiedTrashHasNoSize(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	c := gc.New(a.Store, gc.Options{})
	_, err := a.PutBlob(t.Context(), "r", bytes.NewReader(imagestest.Random(500_000, 1)), digest.FromString("wrong"), "")
	require.ErrorIs(t, err, images.ErrDigestMismatch)
	trash := func() int64 {
		garbage, err := c.Garbage(t.Context())
		require.NoError(t, err)
		return garbage.Trash
	}
	require.Eventually(t, func() bool { return trash() == 500_000 }, time.Minute, time.Millisecond, "it is discarded in the background")
	_, err = c.EmptyTrashNow(t.Context())
	require.NoError(t, err)
	require.Zero(t, trash())
}

func imageSize(t *testing.T, s *images.Store, d digest.Digest) (size int64) {
	require.NoError(t, s.EachImage(t.Context(), "r", []digest.Digest{d}, func(_ int, _ *db.Document, total int64) { size = total }))
	return size
}
