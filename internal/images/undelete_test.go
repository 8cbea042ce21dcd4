package images_test

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestUndeleteBringsBackAnImage(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		m := imagestest.PutImage(t, a.Store, "r", 1, "v1", "latest")
		other := imagestest.PutImage(t, a.Store, "r", 2, "v2")
		_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.ErrorIs(t, err, images.ErrNotDeleted, "it is there")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, "bert"))
		a.Pass(2)
		dry, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest, DryRun: true})
		require.NoError(t, err)
		_, err = a.Manifest(t.Context(), "r", m.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown, "a dry run brings nothing back")
		done, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.NoError(t, err)
		require.Equal(t, dry, done, "a dry run predicts the result")
		require.Equal(t, []digest.Digest{m.Digest}, done.Manifests)
		require.ElementsMatch(t, []string{"v1", "latest"}, done.Tags)
		require.WithinDuration(t, a.Now.Add(time.Hour), done.Until, time.Minute)
		for range 2 {
			imagestest.RequireComplete(t, a.Store, "r", m)
			imagestest.RequireComplete(t, a.Store, "r", other)
			require.Equal(t, []string{"latest", "v1", "v2"}, imagestest.TagsOf(t, a.Store, "r"))
			a.Pass(imagestest.Long)
		}
	}
}

func TestFirstPushSurvivesRepetitionsAndAnUndelete(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	first := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	var last *images.Manifest
	for range 2 {
		a.Pass(2)
		last = imagestest.PutImage(t, a.Store, "r", 1)
		require.True(t, last.Pushed.After(first.Pushed))
		require.True(t, last.Arrived().Equal(first.Pushed))
	}
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", first.Digest, "bert"))
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: first.Digest})
	require.NoError(t, err)
	imagestest.RequireComplete(t, a.Store, "r", last)

	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", first.Digest, "bert"))
	require.True(t, imagestest.PutImage(t, a.Store, "r", 1).Arrived().After(last.Pushed), "a deleted image arrives anew")
}

// A conditional undelete does not move back a tag that was pushed after the caller read it.
func TestUndeleteIfMatch(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	seen := imagestest.PutImage(t, s, "r", 2, "v1")
	now := imagestest.PutImage(t, s, "r", 3, "v1")
	back := images.Undelete{Repository: "r", Tag: "v1", Digest: first.Digest, IfMatch: seen.Digest}
	requireTag := func(want digest.Digest) {
		t.Helper()
		require.Equal(t, want, imagestest.Resolve(t, s, "r", "v1"))
	}
	_, err := s.Undelete(t.Context(), back)
	require.ErrorIs(t, err, images.ErrPrecondition)
	requireTag(now.Digest)
	back.IfMatch = now.Digest
	_, err = s.Undelete(t.Context(), back)
	require.NoError(t, err)
	requireTag(first.Digest)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", ""))
	_, err = s.Undelete(t.Context(), back)
	require.ErrorIs(t, err, images.ErrPrecondition)
}

// Undeleting a repository's last image puts the repository back in the catalog.
func TestUndeleteBringsBackTheRepository(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	require.Empty(t, imagestest.Repositories(t, s))
	_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	require.Equal(t, []string{"r"}, imagestest.Repositories(t, s))
	imagestest.RequireComplete(t, s, "r", m)
}

func TestUndeleteFailsAfterGracePeriod(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	a.Pass(imagestest.Long)
	for _, u := range []images.Undelete{{Repository: "r", Digest: m.Digest}, {Repository: "r", Tag: "v1"}} {
		_, err := a.Undelete(t.Context(), u)
		require.ErrorIs(t, err, images.ErrTooLate)
		require.ErrorContains(t, err, string(m.Digest))
	}
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: digest.FromString("x")})
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v2"})
	require.ErrorIs(t, err, images.ErrTagUnknown)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r"})
	require.ErrorIs(t, err, images.ErrNotDeleted)
}

// An index is restored with its children, even if they have been unreferenced for a while.
func TestUndeleteBringsBackAnIndex(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	inner := imagestest.PutIndex(t, a.Store, "r", "inner", imagestest.PutImage(t, a.Store, "r", 1), imagestest.PutImage(t, a.Store, "r", 2))
	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "inner", ""))
	outer := imagestest.PutIndex(t, a.Store, "r", "outer", inner, imagestest.PutImage(t, a.Store, "r", 3))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", outer.Digest, ""))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", inner.Digest, ""), "nothing uses it any more")
	a.Pass(2)
	done, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "outer"})
	require.NoError(t, err)
	require.Equal(t, []digest.Digest{inner.Digest, outer.Digest}, done.Manifests, "the requested manifest is restored last")
	require.Equal(t, []string{"outer"}, done.Tags)
	a.Pass(imagestest.Long)
	imagestest.RequireComplete(t, a.Store, "r", outer)
}

// Undeleting an overwritten tag restores its previous image, and keeps the current image too.
func TestUndeleteOfAnOverwrittenTag(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	first := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	second := imagestest.PutImage(t, a.Store, "r", 2, "v1")
	third := imagestest.PutImage(t, a.Store, "r", 3, "v1")
	points := func(want *db.Manifest) {
		t.Helper()
		got, err := a.Tagged(t.Context(), "r", "v1")
		require.NoError(t, err)
		require.Equal(t, want.Digest, got.Digest)
	}
	done, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	require.Equal(t, images.Undeleted{Tags: []string{"v1"}}, done)
	points(second)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", Digest: first.Digest})
	require.NoError(t, err)
	points(first)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", Digest: first.Digest})
	require.ErrorIs(t, err, images.ErrNotDeleted, "repeating it changes nothing")
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", Digest: digest.FromString("x")})
	require.ErrorContains(t, err, "never pointed to that image")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", third.Digest, ""))
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", Digest: third.Digest})
	require.NoError(t, err)
	points(third)
	list, err := a.History(t.Context(), "r", "v1")
	require.NoError(t, err)
	var digests []digest.Digest
	for _, v := range list {
		digests = append(digests, v.Digest)
		require.True(t, v.There)
	}
	require.Equal(t, []digest.Digest{third.Digest, first.Digest, second.Digest, third.Digest, second.Digest, first.Digest}, digests)
	require.Equal(t, db.ByUndelete, list[0].By)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", Digest: first.Digest, By: "anna"})
	require.NoError(t, err)
	list, err = a.History(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Equal(t, "anna", list[0].By)
}

func TestHistory(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	_, err := a.History(t.Context(), "r", "v1")
	require.ErrorIs(t, err, images.ErrTagUnknown)
	index := imagestest.PutIndex(t, a.Store, "r", "v1", imagestest.PutImage(t, a.Store, "r", 1))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, "bert"))
	list, err := a.History(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Len(t, list, 2)
	require.Equal(t, "bert", list[0].By)
	require.Equal(t, index.Digest, list[0].With)
	require.Equal(t, "anna", list[1].By)
	require.False(t, list[1].There)
	require.WithinDuration(t, a.Now.Add(a.DB().Options().Grace), list[1].Until, time.Minute)
	a.Pass(imagestest.Long)
	list, err = a.History(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Zero(t, list[1].Until, "it is gone")
}

// If another user has set the tag in the meantime, the undelete leaves the tag unchanged.
func TestUndeleteLeavesTagsOfOthers(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "v1", "v2")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	now := imagestest.PutImage(t, s, "r", 2, "v1")
	done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	require.Equal(t, []string{"v2"}, done.Tags)
	got, err := s.Tagged(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Equal(t, now.Digest, got.Digest)
}

// A blob that was deleted separately from its manifest can be restored as long as its content
// exists. If a push is refused after a deletion, the push does not change what an undelete
// restores.
func TestUndeleteAfterARefusedPush(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		m := imagestest.PutImage(t, a.Store, "r", 1, "v1", "latest")
		signature := imagestest.Sign(t, a.Store, "r", m, ".sig", 2)
		a.Pass(1)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		doc, err := a.DB().ParseManifest(m.Content, m.MediaType)
		require.NoError(t, err)
		layer := doc.References[len(doc.References)-1].Digest
		require.NoError(t, a.DeleteBlob(t.Context(), "r", layer))
		for range 2 {
			_, err = a.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
			var missing *images.MissingError
			require.ErrorAs(t, err, &missing)
		}
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.NoError(t, err)
		imagestest.RequireComplete(t, a.Store, "r", m)
		imagestest.RequireComplete(t, a.Store, "r", signature)
		require.Equal(t, []string{"latest", "sha256-" + m.Digest.Encoded() + ".sig", "v1"}, imagestest.TagsOf(t, a.Store, "r"))
	}
}

// An undelete reverts only the most recent deletion, not earlier deletions.
func TestUndeleteLeavesEarlierDeletions(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "prod")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	m = imagestest.PutImage(t, a.Store, "r", 1, "dev")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	require.Equal(t, []string{"dev"}, imagestest.TagsOf(t, a.Store, "r"))
}

func TestUndeleteAfterRefusedPush(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	content := imagestest.Image(t, imagestest.PutBlob(t, s, "r", []byte("{}")), func(m *v1.Manifest) { m.Layers[0].Digest = digest.FromString("elsewhere") }, imagestest.PutBlob(t, s, "r", []byte("layer")))
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: content, Tags: []string{"v1"}})
	var missing *images.MissingError
	require.ErrorAs(t, err, &missing)
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: digest.FromBytes(content)})
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	require.ErrorContains(t, err, "it never existed")
}

func TestUndeleteBringsBackBlobs(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))
	m := imagestest.Put(t, a.Store, "r", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, layer), "v1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	require.NoError(t, a.DeleteBlob(t.Context(), "r", layer.Digest))
	a.Pass(2)
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	a.Pass(imagestest.Long)
	imagestest.RequireComplete(t, a.Store, "r", m)
}

// A large manifest is stored in chunks, which must survive both the deletion and the undelete.
func TestUndeleteOfALargeManifest(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	large := imagestest.Image(t, config, func(m *v1.Manifest) {
		m.Annotations = map[string]string{"a": string(bytes.Repeat([]byte("x"), 100_000))}
	})
	m := imagestest.Put(t, a.Store, "r", large, "v1")
	for range 3 {
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		a.Pass(2)
		_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.NoError(t, err)
		a.Pass(imagestest.Long)
		imagestest.RequireComplete(t, a.Store, "r", m)
		require.Equal(t, 1, a.Keys("chunk:"))
	}
}

// Attachments that cosign stores under tags are deleted, restored, and collected together with
// their image.
func TestAttachedTagsFollowTheirImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	m, other := imagestest.PutImage(t, a.Store, "r", 1, "v1"), imagestest.PutImage(t, a.Store, "r", 2, "v2")
	old := imagestest.Sign(t, a.Store, "r", m, ".sig", 10)
	signature := imagestest.Sign(t, a.Store, "r", m, ".sig", 11) // now holds a second signature
	sbom := imagestest.Sign(t, a.Store, "r", m, ".sbom", 12)
	others := imagestest.Sign(t, a.Store, "r", other, ".att", 13)
	a.Pass(imagestest.Long)
	all := imagestest.TagsOf(t, a.Store, "r")
	require.Len(t, all, 5)
	for range 2 {
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		require.Len(t, imagestest.TagsOf(t, a.Store, "r"), 2)
		a.Pass(2)
		done, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.NoError(t, err)
		require.Len(t, done.Tags, 3)
		require.Equal(t, all, imagestest.TagsOf(t, a.Store, "r"))
		a.Pass(imagestest.Long)
		for _, want := range []*db.Manifest{m, signature, sbom, other, others} {
			imagestest.RequireComplete(t, a.Store, "r", want)
		}
	}
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	a.Pass(2 * imagestest.Long)
	for _, gone := range []*db.Manifest{m, old, signature, sbom} {
		_, err := a.Manifest(t.Context(), "r", gone.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
	}
	imagestest.RequireComplete(t, a.Store, "r", other)
	imagestest.RequireComplete(t, a.Store, "r", others)
}

// If a child of an index was permanently deleted, the undelete of the index fails instead of
// restoring a part of it.
func TestUndeleteIsAllOrNothing(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	one, two := imagestest.PutImage(t, s, "r", 1), imagestest.PutImage(t, s, "r", 2)
	index := imagestest.PutIndex(t, s, "r", "v1", one, two)
	for _, m := range []*db.Manifest{index, one, two} {
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	}
	var lost v1.Manifest
	require.NoError(t, json.Unmarshal(two.Content, &lost))
	_, err := gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: lost.Layers[0].Digest})
	require.NoError(t, err)
	for _, dry := range []bool{true, false} {
		done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1", DryRun: dry})
		require.ErrorIs(t, err, images.ErrTooLate)
		require.Empty(t, done.Manifests)
		_, err = s.Manifest(t.Context(), "r", one.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
	}
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: one.Digest})
	require.NoError(t, err)
	imagestest.RequireComplete(t, s, "r", one)
}

// A layer or child may be deleted just as its image or index is being restored. That deletion can
// be undone too, so the undelete must not fail with ErrTooLate.
func TestUndeleteWhileAReferenceIsDeleted(t *testing.T) {
	for _, name := range []string{"a child", "a layer"} {
		t.Run(name, func(t *testing.T) {
			groups := imagestest.NewMemStore(1, 2, 3)
			other := imagestest.NewStore(t, groups, db.Options{})
			m := imagestest.PutImage(t, other, "r", 1, "v1")
			remove := func() error { return other.DeleteBlob(t.Context(), "r", layersOf(t, m)[0]) }
			if name == "a child" {
				child := m
				m = imagestest.PutIndex(t, other, "r", "v1", child)
				remove = func() error { return imagestest.DeleteManifest(t.Context(), other, "r", child.Digest, "") }
			}
			require.NoError(t, imagestest.DeleteManifest(t.Context(), other, "r", m.Digest, ""))
			racing := &kvtest.Interleaved{Store: groups, Key: "users:*"}
			racing.Action = func() { require.NoError(t, remove()) }
			s := imagestest.NewStore(t, racing, db.Options{})
			done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
			require.NoError(t, err)
			require.Equal(t, m.Digest, done.Manifests[len(done.Manifests)-1])
			require.Equal(t, []string{"v1"}, done.Tags)
			imagestest.RequireComplete(t, other, "r", m)
		})
	}
}

func layersOf(t *testing.T, m *db.Manifest) (layers []digest.Digest) {
	var image v1.Manifest
	require.NoError(t, json.Unmarshal(m.Content, &image))
	for _, l := range image.Layers {
		layers = append(layers, l.Digest)
	}
	return layers
}

// A removed repository is restored completely, even if an index has its own child as its subject.
func TestUndeleteOfAnIndexAboutItsChild(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	child := imagestest.PutImage(t, s, "r", 1, "v1")
	subject := imagestest.PointTo(child)
	index := registrytest.IndexOf(subject)
	index.Subject = &subject
	about := imagestest.Put(t, s, "r", registrytest.JSON(index.MediaType, index).Content, "about")
	_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
	require.NoError(t, err)
	done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: child.Digest})
	require.NoError(t, err)
	require.ElementsMatch(t, []digest.Digest{child.Digest, about.Digest}, done.Manifests)
	require.ElementsMatch(t, []string{"v1", "about"}, done.Tags)
	imagestest.RequireComplete(t, s, "r", about)
}

// Undelete finds a tag's earlier value even if the tag was deleted and recreated in between.
func TestUndeleteOfRecreatedTag(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", ""))
	imagestest.PutImage(t, s, "r", 2, "v1")
	_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	got, err := s.Tagged(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Equal(t, first.Digest, got.Digest)
}
