package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestRemoveImage(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		s := imagestest.NewStore(t, imagestest.NewMemStore(groups...), db.Options{})
		remove := func(tag string, d digest.Digest) (images.RemovedImage, error) {
			t.Helper()
			before := imagestest.TagsOf(t, s, "r")
			request := images.RemoveImage{Repository: "r", Tag: tag, Digest: d, DryRun: true}
			would, failed := imagestest.AsAdmin(s, "anna").RemoveImage(t.Context(), request)
			require.Equal(t, before, imagestest.TagsOf(t, s, "r"), "a dry run changes nothing")
			request.DryRun = false
			done, err := imagestest.AsAdmin(s, "anna").RemoveImage(t.Context(), request)
			require.Equal(t, failed, err)
			done.Until = would.Until
			require.Equal(t, would, done, "a dry run predicts the result")
			return done, err
		}
		gone := func(m *db.Manifest) {
			t.Helper()
			_, err := s.Manifest(t.Context(), "r", m.Digest)
			require.ErrorIs(t, err, images.ErrManifestUnknown)
		}
		there := func(m *db.Manifest) {
			t.Helper()
			_, err := s.Manifest(t.Context(), "r", m.Digest)
			require.NoError(t, err)
		}
		imagestest.PutImage(t, s, "r", 9, "stays")
		one := imagestest.PutImage(t, s, "r", 1, "v1", "v1.0")
		done, err := remove("v1", "")
		require.NoError(t, err)
		require.Equal(t, []string{"v1"}, done.Tags)
		require.Equal(t, "v1.0", done.User, "the other tag keeps the image")
		there(one)
		done, err = remove("v1.0", one.Digest)
		require.NoError(t, err)
		require.Empty(t, done.User)
		gone(one)
		_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: one.Digest})
		require.NoError(t, err)
		require.Equal(t, []string{"stays", "v1.0"}, imagestest.TagsOf(t, s, "r"))

		two := imagestest.PutImage(t, s, "r", 2, "a", "b")
		_, err = remove("a", one.Digest)
		require.ErrorIs(t, err, images.ErrPrecondition)
		done, err = remove("", two.Digest)
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"a", "b"}, done.Tags)
		gone(two)
		_, err = remove("", two.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
		_, err = remove("a", "")
		require.ErrorIs(t, err, images.ErrTagUnknown)

		child := imagestest.PutImage(t, s, "r", 3, "child")
		index := imagestest.PutIndex(t, s, "r", "index", child)
		done, err = remove("child", "")
		require.NoError(t, err)
		require.Equal(t, string(index.Digest), done.User)
		there(child)
		var used *images.InUseError
		_, err = remove("", child.Digest)
		require.ErrorAs(t, err, &used)
		require.Equal(t, []string{"index", "stays", "v1.0"}, imagestest.TagsOf(t, s, "r"))
	}
}
