package images_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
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
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "app", "old-untagged", ""))
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "app", "untagged", ""))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "app", deleted.Digest, ""))

	set := tagsSetAfter(t, s, after)
	require.Equal(t, []string{"deleted", "new", "untagged"}, slices.Sorted(maps.Keys(set)))
	for name, tag := range set {
		require.False(t, tag.Changed.After(pushed), name)
		require.Equal(t, name != "new", tag.IsDeleted, name)
		require.Equal(t, name == "new", tag.IsServed, name)
		require.Equal(t, deleted.MediaType, tag.MediaType, name)
	}
	require.Len(t, tagsSetAfter(t, s, after, "old", "new", "unknown"), 4)
}

func tagsSetAfter(t *testing.T, s *images.Store, after time.Time, also ...string) map[string]*images.SetTag {
	tags, err := s.TagsSetAfter(t.Context(), "app", after, also...)
	require.NoError(t, err)
	set := make(map[string]*images.SetTag)
	for _, tag := range tags {
		set[tag.Name] = tag
	}
	return set
}

func TestOnlyAPushAdvancesThePushTime(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{})
		m := imagestest.PutImage(t, s, "app", 1, "restored")
		_, err := s.PutManifest(t.Context(), "app", images.PutManifest{Content: m.Content, Tags: []string{"imported", "repeated"}, By: db.ByImport, Imported: true})
		require.NoError(t, err)
		require.NoError(t, imagestest.DeleteTag(t.Context(), s, "app", "restored", ""))
		after := s.Records().Now().Time()
		_, err = s.Undelete(t.Context(), images.Undelete{Repository: "app", Tag: "restored"})
		require.NoError(t, err)
		imagestest.Put(t, s, "app", m.Content, "repeated")

		set := tagsSetAfter(t, s, after, "imported")
		require.True(t, set["restored"].Moved.After(after))
		require.False(t, set["restored"].Pushed.After(after))
		require.False(t, set["repeated"].Moved.After(after))
		require.True(t, set["repeated"].Pushed.After(after))
		for name, tag := range set {
			require.Equal(t, name == "repeated", tag.IsRepeated, name)
			require.Equal(t, name == "imported", tag.IsImported, name)
		}
	})
}
