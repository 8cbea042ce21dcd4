package images_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var errTagWrite = errors.New("the tag cannot be written")

// withoutTag is a store that fails the writes of one tag.
type withoutTag struct {
	kv.Store
	tag string
}

func (s withoutTag) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if strings.HasSuffix(key, db.TagKey("r", s.tag)) {
		return errTagWrite
	}
	return s.Store.Write(ctx, group, key, w)
}

func TestRepeatedUndeleteSetsUnfinishedTags(t *testing.T) {
	all := []string{"child", "latest", "v1"}
	for _, failing := range all {
		t.Run(failing, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				groups := imagestest.NewMemStore(1, 2, 3)
				s := imagestest.NewStore(t, groups, db.Options{})
				child := imagestest.PutImage(t, s, "r", 1, "child")
				index := imagestest.PutIndex(t, s, "r", "v1", child)
				imagestest.PutIndex(t, s, "r", "latest", child)
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", index.Digest, ""))
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", child.Digest, ""))

				request := images.Undelete{Repository: "r", Digest: index.Digest}
				_, err := imagestest.NewStore(t, withoutTag{groups, failing}, db.Options{}).Undelete(t.Context(), request)
				require.Error(t, err)
				_, err = s.Manifest(t.Context(), "r", child.Digest)
				require.NoError(t, err, "the undelete has begun")

				done, err := s.Undelete(t.Context(), request)
				require.NoError(t, err)
				require.Contains(t, done.Tags, failing)
				require.Equal(t, all, imagestest.TagsOf(t, s, "r"))
				_, err = s.Undelete(t.Context(), request)
				require.ErrorIs(t, err, images.ErrNotDeleted)
			})
		})
	}
}

func TestUndeleteLeavesOldTagsOfAnImageThatWasPushedAgain(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "old")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	imagestest.PutImage(t, s, "r", 1, "new")
	_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.ErrorIs(t, err, images.ErrNotDeleted)
	require.Equal(t, []string{"new"}, imagestest.TagsOf(t, s, "r"))
}
