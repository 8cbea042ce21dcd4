package gc_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestRetentionOfTags(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{
		Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"n0"}}},
		Retention: []policy.Retention{{Name: "nightly", Repositories: policy.Patterns{"ci/**"}, Tags: policy.Patterns{"n*", "both"}, Newest: 2, Pulled: 10 * imagestest.Day}},
	})
	var list []*db.Manifest
	for i := range 6 {
		list = append(list, imagestest.PutImage(t, a.Store, "ci/app", uint64(i), fmt.Sprint("n", i)))
		imagestest.PutImage(t, a.Store, "other", uint64(i), fmt.Sprint("n", i))
		a.Advance(imagestest.Day)
	}
	_, err := a.PutManifest(t.Context(), "ci/app", images.PutManifest{Content: list[2].Content, Tags: []string{"stays"}})
	require.NoError(t, err)
	a.Advance(20 * imagestest.Day)
	a.Pulled("ci/app", list[3].Digest)
	require.NoError(t, a.StorePulls(t.Context()))
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"n1", "n2"}, a.Retain(), "n0 is immutable, n3 was pulled, n4 and n5 are the newest")
	_, err = a.Manifest(t.Context(), "ci/app", list[1].Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown, "nothing else needs it")
	_, err = a.Tagged(t.Context(), "ci/app", "stays")
	require.NoError(t, err, "another tag needs it")
	tags, _, err := a.Tags(t.Context(), "other", "", 10)
	require.NoError(t, err)
	require.Len(t, tags, 6)

	// What a rule has deleted can be undeleted, and the history says who it was.
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/app", Tag: "n1"})
	require.NoError(t, err)
	m, err := a.Tagged(t.Context(), "ci/app", "n1")
	require.NoError(t, err)
	require.Equal(t, list[1].Digest, m.Digest)
	tag, err := a.Tag(t.Context(), "ci/app", "n1")
	require.NoError(t, err)
	require.Equal(t, "(rule nightly)", tag.History[0].By)
	require.Empty(t, a.Retain(), "n1 stays for a day, and nothing goes for it")
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"n1"}, a.Retain(), "it is as old as before")
	for range 2 {
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/app", Tag: "n1", By: "anna"})
		require.NoError(t, err)
		require.Empty(t, a.Retain())
		a.Advance(imagestest.Day)
		require.Equal(t, []string{"n1"}, a.Retain(), "whoever restores it, and however often")
	}
	a.Advance(15 * imagestest.Day)
	require.Equal(t, []string{"n3"}, a.Retain(), "its pull is long ago")

	// A tag that is set back to an earlier image is as new as after a push.
	first, second := imagestest.PutImage(t, a.Store, "ci/back", 1, "n1"), imagestest.PutImage(t, a.Store, "ci/back", 2, "n2")
	a.Advance(imagestest.Day)
	imagestest.PutImage(t, a.Store, "ci/back", 3, "n1")
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/back", Tag: "n1"})
	require.NoError(t, err)
	a.Advance(time.Minute)
	imagestest.PutImage(t, a.Store, "ci/back", 4, "n3")
	a.Advance(20 * imagestest.Day)
	require.Equal(t, []string{"n2"}, a.Retain())
	_, err = a.Manifest(t.Context(), "ci/back", second.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = a.Manifest(t.Context(), "ci/back", first.Digest)
	require.NoError(t, err)

	// A repository comes back as it was.
	for i := range 3 {
		imagestest.PutImage(t, a.Store, "ci/other", uint64(9-i), fmt.Sprint("n", i+1))
		a.Advance(time.Minute)
	}
	_, err = a.RemoveRepository(t.Context(), images.RemoveRepository{Repository: "ci/other"})
	require.NoError(t, err)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/other"})
	require.NoError(t, err)
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"n1"}, a.Retain())
}

func TestRetentionNeedsEveryGroup(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "nightly", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}})
	imagestest.PutImage(t, a.Store, "r", 1, "old")
	a.Advance(imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "new")
	a.Groups.Stop(2)
	require.Error(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) { t.Errorf("%s went", &e) }))
	a.Groups.Start(2)
	require.Equal(t, []string{"old"}, a.Retain())
}

func TestRetentionOfUntaggedManifests(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "sweep", Repositories: policy.Patterns{"**"}, Untagged: 7 * imagestest.Day}}})
	tagged := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	alone := imagestest.PutImage(t, a.Store, "r", 2)
	lost := imagestest.PutImage(t, a.Store, "r", 3, "moving")
	child := imagestest.PutImage(t, a.Store, "r", 4)
	imagestest.PutIndex(t, a.Store, "r", "index", child)
	signature := imagestest.Attach(t, a.Store, "r", tagged, "signature")
	a.Advance(5 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 5, "moving")
	a.Advance(3 * imagestest.Day)
	require.Equal(t, []string{string(alone.Digest)}, a.Retain())
	a.Advance(5 * imagestest.Day)
	require.Equal(t, []string{string(lost.Digest)}, a.Retain(), "it lost its tag eight days ago")
	for _, m := range []*db.Manifest{tagged, child, signature} {
		_, err := a.Manifest(t.Context(), "r", m.Digest)
		require.NoError(t, err)
	}
}

// Of a pull, the day is known. A manifest without a tag stays for all of its time
// after the last one.
func TestRetentionOfPulledDigests(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "sweep", Repositories: policy.Patterns{"**"}, Untagged: 2 * time.Hour}}})
	m := imagestest.PutImage(t, a.Store, "r", 1)
	for range 48 {
		a.Advance(time.Hour)
		a.Pulled("r", m.Digest)
		require.NoError(t, a.StorePulls(t.Context()))
		require.Empty(t, a.Retain())
	}
	a.Advance(2*imagestest.Day + 2*time.Hour)
	require.Equal(t, []string{string(m.Digest)}, a.Retain())
}
