package images_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestADeletedTagCountsByTheTimeItWasSet(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	imagestest.PutImage(t, s, "app", 1, "old", "old-untagged")
	after := s.Records().Now().Time()
	imagestest.PutImage(t, s, "app", 2, "new", "untagged")
	deleted := imagestest.PutImage(t, s, "app", 3, "deleted")
	pushed := s.Records().Now().Time()
	require.NoError(t, s.DeleteTag(t.Context(), "app", "old-untagged", ""))
	require.NoError(t, s.DeleteTag(t.Context(), "app", "untagged", ""))
	require.NoError(t, s.DeleteManifest(t.Context(), "app", deleted.Digest, ""))

	set, err := s.TagsSetAfter(t.Context(), "app", after)
	require.NoError(t, err)
	require.Equal(t, []string{"deleted", "new", "untagged"}, slices.Sorted(maps.Keys(set)))
	for tag, at := range set {
		require.False(t, at.After(pushed), tag)
	}
}
