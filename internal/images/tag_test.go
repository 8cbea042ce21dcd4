package images_test

import (
	"bytes"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// A tag records the user who changed it. A tag that was deleted together with a manifest also
// records that manifest.
func TestTagRecordsUserAndReason(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	put := func(seed uint64, by string) digest.Digest {
		config := imagestest.PutBlob(t, s, "r", imagestest.Random(100, seed))
		m, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, nil), Tags: []string{"v1"}, By: by})
		require.NoError(t, err)
		return m.Digest
	}
	first := put(1, "anna")
	require.ErrorIs(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", "bert", digest.FromString("other")), images.ErrPrecondition)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", "bert"))
	second := put(2, "carl")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", second, "dora"))
	tag, err := s.DB().ReadTag(t.Context(), "r", "v1")
	require.NoError(t, err)
	type change struct {
		Digest, With digest.Digest
		By           string
	}
	got := []change{{tag.Digest, tag.With, tag.By}}
	for _, c := range tag.History {
		got = append(got, change{c.Digest, c.With, c.By})
	}
	require.Equal(t, []change{{"", second, "dora"}, {second, "", "carl"}, {"", "", "bert"}, {first, "", "anna"}}, got)
}

// Conditional tag changes work while one of three groups is unreachable.
func TestConditionsWithoutAMinority(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	s := imagestest.NewStore(t, groups, db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	second := imagestest.PutImage(t, s, "r", 2)
	groups.Stop(3)
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: second.Content, Tags: []string{"v1"}, IfMatch: []digest.Digest{first.Digest}})
	require.NoError(t, err)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", "", second.Digest))
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	require.Equal(t, second.Digest, imagestest.Resolve(t, s, "r", "v1"))
}

// Pushing a large manifest again after its deletion leaks no content.
func TestPushOverDeletedManifestLeavesNoContent(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	large := imagestest.Image(t, config, func(m *v1.Manifest) {
		m.Annotations = map[string]string{"a": string(bytes.Repeat([]byte("x"), 100_000))}
	})
	for range 3 {
		m := imagestest.Put(t, a.Store, "r", large, "v1")
		got, err := a.Tagged(t.Context(), "r", "v1")
		require.NoError(t, err)
		require.Equal(t, large, got.Content)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		a.Pass(1)
	}
	a.Pass(imagestest.Long)
	require.Zero(t, a.Keys("chunk:"))
}
