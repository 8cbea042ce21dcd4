package gc_test

import (
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// Blocked images are neither listed as deleted nor restored, because the mirror would refuse them.
// Blocking an index also blocks the images of nested indexes.
func TestBlockedImagesAreNotRestored(t *testing.T) {
	const repository = "docker.io/library/app"
	r, ctx := imagestest.NewRegistry(t, imagestest.NewMemStore(1)), t.Context()
	put := func(content []byte, tags ...string) (digest.Digest, v1.Descriptor) {
		m, err := r.PutManifest(ctx, repository, images.PutManifest{Content: content, Tags: tags, Origin: "docker.io", Way: permit.Cache})
		require.NoError(t, err)
		return m.Digest, imagestest.Describe(content, m.MediaType)
	}
	image, inner := put(imagestest.Image(t, imagestest.PutBlob(t, r.Store, repository, []byte("{}")), nil))
	nested, outer := put(imagestest.Index(t, inner))
	top, _ := put(imagestest.Index(t, outer), "all")
	block := denylist.Entry{Image: repository + ":all", Digest: top}
	require.NoError(t, r.Block(ctx, block))
	blocks, err := r.Blocks(ctx)
	require.NoError(t, err)
	require.ElementsMatch(t, []digest.Digest{nested, image}, blocks[0].Parts)

	deleted := func() int {
		list, err := usage.New(r.Store).Deleted(ctx, 10)
		require.NoError(t, err)
		return len(list)
	}
	for _, d := range []digest.Digest{top, nested, image} {
		_, err = imagestest.AsAdmin(r, "").RemoveImage(ctx, images.RemoveImage{Repository: repository, Digest: d})
		require.NoError(t, err)
	}
	require.Zero(t, deleted())
	requests := []images.Undelete{{Repository: repository, Tag: "all"}, {Repository: repository, Digest: top}, {Repository: repository, Digest: image}}
	for _, request := range requests {
		_, err = r.Undelete(ctx, request)
		require.ErrorIs(t, err, images.ErrDenied)
		require.ErrorContains(t, err, "mirror unblock "+block.Image)
	}
	require.NoError(t, r.Unblock(ctx, block.Image))
	require.Equal(t, 1, deleted())
	_, err = r.Undelete(ctx, requests[0])
	require.NoError(t, err)
}
