package images_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/iotest"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestPushAndPull(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{})
		for _, size := range []int{0, 1, 64 << 10, 64<<10 + 1, 128 << 10, 1 << 20} {
			content := imagestest.Random(size, uint64(size))
			d := imagestest.PutBlob(t, s, "a/b", content)
			require.True(t, bytes.Equal(content, imagestest.ReadBlob(t, s, "a/b", d.Digest)), size)
			_, err := s.Blob(t.Context(), "other", d.Digest)
			require.ErrorIs(t, err, images.ErrBlobUnknown)
		}
		m := imagestest.PutImage(t, s, "a/b", 1, "v1", "latest")
		got, err := s.Tagged(t.Context(), "a/b", "latest")
		require.NoError(t, err)
		require.Equal(t, m.Content, got.Content)
		require.Equal(t, v1.MediaTypeImageManifest, got.MediaType)
		got, err = s.Manifest(t.Context(), "a/b", m.Digest)
		require.NoError(t, err)
		require.Equal(t, m.Content, got.Content)
		tags, more, err := s.Tags(t.Context(), "a/b", "", 10)
		require.NoError(t, err)
		require.Equal(t, []string{"latest", "v1"}, tags)
		require.False(t, more)
		require.Equal(t, []string{"a/b"}, imagestest.Repositories(t, s))
	})
}

func TestPushToUnknownIsRefusedAndLeavesNoName(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	config := imagestest.PutBlob(t, s, "r", []byte("{}"))
	missing := v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: digest.FromString("x"), Size: 1}
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, nil, missing), Tags: []string{"v1"}})
	var e *images.MissingError
	require.ErrorAs(t, err, &e)
	require.Equal(t, []digest.Digest{missing.Digest}, e.Digests)
	_, _, err = s.Tags(t.Context(), "r", "", 1)
	require.ErrorIs(t, err, images.ErrNameUnknown)
	repositories, _, err := s.Repositories(t.Context(), "", 1)
	require.NoError(t, err)
	require.Empty(t, repositories)
}

// A manifest with wrong sizes is refused, because clients that verify sizes could not pull it.
func TestSizesThatAreWrong(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	config, layer := imagestest.PutBlob(t, s, "r", []byte("{}")), imagestest.PutBlob(t, s, "r", []byte("layer"))
	child := imagestest.PutImage(t, s, "r", 1)
	put := func(content []byte) error {
		_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: content, Tags: []string{"v1"}})
		return err
	}
	for size, want := range map[int64]error{5: nil, 0: nil, 4: db.ErrManifestInvalid, 6: db.ErrManifestInvalid} {
		layer.Size = size
		require.ErrorIs(t, put(imagestest.Image(t, config, nil, layer)), want, size)
	}
	for size, want := range map[int64]error{child.Size: nil, child.Size + 1: db.ErrManifestInvalid} {
		index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`, child.MediaType, child.Digest, size)
		require.ErrorIs(t, put(index), want, size)
	}
}

func TestUploadInParts(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{})
		content := imagestest.Random(700_000, 7)
		d := digest.FromBytes(content)
		id := images.NewUploadID()
		u, err := s.Append(t.Context(), "r", id, 0, "", bytes.NewReader(content[:300_000]))
		require.NoError(t, err)
		require.EqualValues(t, 300_000, u.Size)
		_, err = s.Append(t.Context(), "r", id, 5, "", bytes.NewReader(content))
		var offset *images.OffsetError
		require.ErrorAs(t, err, &offset)
		require.EqualValues(t, 300_000, offset.Want)
		// If the body of a request is cut off, the part that was received is stored.
		cut := errors.New("the client is gone")
		u, err = s.Append(t.Context(), "r", id, -1, "", io.MultiReader(bytes.NewReader(content[300_000:450_000]), iotest.ErrReader(cut)))
		require.ErrorIs(t, err, cut)
		require.EqualValues(t, 450_000, u.Size)
		// Another registry resumes and completes the upload.
		s = imagestest.NewStore(t, groups, db.Options{})
		u, err = s.Upload(t.Context(), "r", id)
		require.NoError(t, err)
		require.EqualValues(t, 450_000, u.Size)
		_, err = s.Upload(t.Context(), "another", id)
		require.ErrorIs(t, err, images.ErrUploadUnknown)
		_, err = s.Finish(t.Context(), "r", id, 450_000, bytes.NewReader(content[450_000:]), digest.FromString("x"), "")
		require.ErrorIs(t, err, images.ErrDigestMismatch)
		for range 2 {
			b, err := s.Finish(t.Context(), "r", id, 450_000, bytes.NewReader(content[450_000:]), d, "")
			require.NoError(t, err)
			require.Equal(t, d, b.Digest)
			require.True(t, bytes.Equal(content, imagestest.ReadBlob(t, s, "r", d)))
		}
	})
}

func TestOtherAlgorithms(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	content := imagestest.Random(300_000, 9)
	d := digest.SHA512.FromBytes(content)
	id := images.NewUploadID()
	_, err := s.Append(t.Context(), "r", id, 0, "", bytes.NewReader(content[:200_000])) // the algorithm is not declared in advance
	require.NoError(t, err)
	_, err = s.Finish(t.Context(), "r", id, -1, bytes.NewReader(content[200_000:]), d, "")
	require.NoError(t, err)
	require.Equal(t, content, imagestest.ReadBlob(t, s, "r", d))
	layer := v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: int64(len(content))}
	manifest := imagestest.Image(t, imagestest.PutBlob(t, s, "r", []byte("{}")), nil, layer)
	m, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: manifest, Digest: digest.SHA512.FromBytes(manifest), Tags: []string{"v1"}})
	require.NoError(t, err)
	require.Equal(t, digest.SHA512, m.Digest.Algorithm())
	var inUse *images.InUseError
	require.ErrorAs(t, s.DeleteBlob(t.Context(), "r", d), &inUse)
}

// Any number of clients can concurrently push the same content by its digest.
func TestConcurrentIdenticalPushes(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		registries := []*images.Store{imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups, db.Options{})}
		layer, config := imagestest.Random(200_000, 3), []byte("{}")
		var wg sync.WaitGroup
		for i := range 16 {
			wg.Go(func() {
				s := registries[i%2]
				manifest := imagestest.Image(t, imagestest.PutBlob(t, s, "r", config), nil, imagestest.PutBlob(t, s, "r", layer))
				imagestest.Put(t, s, "r", manifest, fmt.Sprint("v", i), "latest")
			})
		}
		wg.Wait()
		tags, _, err := registries[0].Tags(t.Context(), "r", "", 100)
		require.NoError(t, err)
		require.Len(t, tags, 17)
		for _, tag := range tags {
			m, err := registries[1].Tagged(t.Context(), "r", tag)
			require.NoError(t, err, tag)
			require.Equal(t, layer, imagestest.ReadBlob(t, registries[1], "r", digest.FromBytes(layer)), m.Digest)
		}
	})
}

// When different manifests are pushed to one tag concurrently, every request succeeds and one value
// wins.
func TestRaceForATag(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		registries := []*images.Store{imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups, db.Options{})}
		digests := make([]digest.Digest, 16)
		var wg sync.WaitGroup
		for i := range digests {
			wg.Go(func() { digests[i] = imagestest.PutImage(t, registries[i%2], "r", uint64(i), "latest").Digest })
		}
		wg.Wait()
		tag, err := registries[0].Tag(t.Context(), "r", "latest")
		require.NoError(t, err)
		// If pushes through several registries are concurrent, the tag's history may lack some of
		// them, but no value appears twice.
		seen := []digest.Digest{tag.Digest}
		for _, c := range tag.History {
			seen = append(seen, c.Digest)
		}
		require.Subset(t, digests, seen)
		slices.Sort(seen)
		require.Len(t, slices.Compact(seen), len(tag.History)+1, "%v", tag.History)
	})
}

// Of many concurrent conditional pushes that expect the same state of a tag, exactly one succeeds,
// with any number of registries and groups.
func TestConditionsOfTags(t *testing.T) {
	for _, groups := range []*imagestest.MemStore{imagestest.NewMemStore(1), imagestest.NewMemStore(1, 2, 3)} {
		registries := []*images.Store{imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups, db.Options{})}
		var all []*db.Manifest
		for i := range 16 {
			all = append(all, imagestest.PutImage(t, registries[0], "r", uint64(i)))
		}
		race := func(condition images.PutManifest) {
			t.Helper()
			errs := make([]error, len(all))
			var wg sync.WaitGroup
			for i, m := range all {
				put := condition
				put.Content, put.Tags = m.Content, []string{"v1"}
				wg.Go(func() { _, errs[i] = registries[i%len(registries)].PutManifest(t.Context(), "r", put) })
			}
			wg.Wait()
			won := 0
			for _, err := range errs {
				if err == nil {
					won++
				} else {
					require.ErrorIs(t, err, images.ErrPrecondition)
				}
			}
			require.Equal(t, 1, won)
		}
		race(images.PutManifest{IfNoneMatch: []digest.Digest{"*"}})
		tag, err := registries[0].Tag(t.Context(), "r", "v1")
		require.NoError(t, err)
		all = slices.DeleteFunc(all, func(m *db.Manifest) bool { return m.Digest == tag.Digest })
		race(images.PutManifest{IfMatch: []digest.Digest{tag.Digest}})
	}
}

// The page that copies images sets each tag on the condition that it does not exist.
func TestConditionalPushIsTheNewest(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "earlier")
	before, err := s.Overview(t.Context(), "r")
	require.NoError(t, err)
	_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"later"}, IfNoneMatch: []digest.Digest{"*"}})
	require.NoError(t, err)

	after, err := s.Overview(t.Context(), "r")
	require.NoError(t, err)
	require.Equal(t, "later", after.Newest)
	require.True(t, after.Pushed.After(before.Pushed))
}

// Whenever another registry creates the tag of a conditional push, the push sets its further tags
// only if it succeeds.
func TestFurtherTagsDependOnTheCondition(t *testing.T) {
	for step, overtaken := int64(1), true; overtaken; step++ {
		groups := imagestest.NewInterrupted(imagestest.NewMemStore(1))
		s, other := imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups.MemStore, db.Options{})
		mine, theirs := imagestest.PutImage(t, other, "r", 1), imagestest.PutImage(t, other, "r", 2)
		create := func(s *images.Store, m *db.Manifest, tags ...string) error {
			_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: tags, ConditionalTag: "v1", IfNoneMatch: []digest.Digest{"*"}})
			return err
		}
		overtaken = false
		var rival error
		groups.Interrupt(step, func() {
			overtaken = true
			rival = create(other, theirs, "v1")
		})
		err := create(s, mine, "extra", "v1")
		_, extra := other.Tag(t.Context(), "r", "extra")
		if overtaken && rival == nil {
			require.ErrorIs(t, err, images.ErrPrecondition, "step %d", step)
			require.ErrorIs(t, extra, images.ErrTagUnknown, "step %d", step)
		} else {
			require.NoError(t, errors.Join(err, extra), "step %d", step)
		}
	}
}

// If a conditional deletion and a conditional push expect the same state of a tag, exactly one
// succeeds.
func TestConditionalDeletionIsOneOfTheChanges(t *testing.T) {
	for _, groups := range []*imagestest.MemStore{imagestest.NewMemStore(1), imagestest.NewMemStore(1, 2, 3)} {
		registries := []*images.Store{imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups, db.Options{})}
		next := imagestest.PutImage(t, registries[0], "r", 2)
		for range 20 {
			known := imagestest.PutImage(t, registries[0], "r", 1, "v1").Digest
			var deleted, pushed error
			var wg sync.WaitGroup
			wg.Go(func() { deleted = imagestest.DeleteTag(t.Context(), registries[0], "r", "v1", "", known) })
			wg.Go(func() {
				_, pushed = registries[1].PutManifest(t.Context(), "r", images.PutManifest{
					Content: next.Content, Tags: []string{"v1"}, IfMatch: []digest.Digest{known},
				})
			})
			wg.Wait()
			tag, err := registries[0].Tag(t.Context(), "r", "v1")
			if deleted == nil {
				require.ErrorIs(t, pushed, images.ErrPrecondition)
				require.ErrorIs(t, err, images.ErrTagUnknown)
				continue
			}
			require.ErrorIs(t, deleted, images.ErrPrecondition)
			require.NoError(t, pushed)
			require.NoError(t, err)
			require.Equal(t, next.Digest, tag.Digest)
		}
	}
}

func TestDelete(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{})
		m := imagestest.PutImage(t, s, "r", 1, "a", "b")
		other := imagestest.PutImage(t, s, "r", 2, "c")
		imagestest.PutImage(t, s, "r", 2, "b") // moves b
		list := imagestest.PutIndex(t, s, "r", "index", m)

		var inUse *images.InUseError
		require.ErrorAs(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""), &inUse)
		require.Equal(t, string(list.Digest), inUse.User)
		_, err := s.Manifest(t.Context(), "r", m.Digest)
		require.NoError(t, err)
		layer := digest.FromBytes(imagestest.Random(1000, 1_000_001))
		require.ErrorAs(t, s.DeleteBlob(t.Context(), "r", layer), &inUse)
		require.Equal(t, string(m.Digest), inUse.User)

		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", list.Digest, ""))
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
		require.ErrorIs(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""), images.ErrManifestUnknown)
		require.Equal(t, []string{"b", "c"}, imagestest.TagsOf(t, s, "r"))
		require.NoError(t, s.DeleteBlob(t.Context(), "r", layer))
		_, err = s.Blob(t.Context(), "r", layer)
		require.ErrorIs(t, err, images.ErrBlobUnknown)

		// A deleted image can be pushed again, under the old tags or new ones.
		imagestest.PutImage(t, s, "r", 1, "a")
		got, err := s.Tagged(t.Context(), "r", "a")
		require.NoError(t, err)
		require.Equal(t, m.Content, got.Content)

		require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "c", ""))
		require.ErrorIs(t, imagestest.DeleteTag(t.Context(), s, "r", "c", ""), images.ErrTagUnknown)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", other.Digest, ""))
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
		require.Empty(t, imagestest.Repositories(t, s))
		imagestest.PutImage(t, s, "r", 1, "a")
		require.Equal(t, []string{"r"}, imagestest.Repositories(t, s))
	})
}

func TestReferrers(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{})
		subject := digest.FromString("not pushed yet")
		empty := imagestest.PutBlob(t, s, "r", []byte("{}"))
		var wg sync.WaitGroup
		for i := range 8 {
			wg.Go(func() {
				_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, empty, func(m *v1.Manifest) {
					m.ArtifactType = fmt.Sprint("application/x-", i%2)
					m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: subject, Size: 1}
					m.Annotations = map[string]string{"i": fmt.Sprint(i)}
				})})
				require.NoError(t, err)
			})
		}
		wg.Wait()
		all, more, err := s.Referrers(t.Context(), "r", subject, "", "", 100)
		require.NoError(t, err)
		require.Len(t, all, 8)
		require.False(t, more)
		some, _, err := s.Referrers(t.Context(), "r", subject, "application/x-1", "", 100)
		require.NoError(t, err)
		require.Len(t, some, 4)
		first, more, err := s.Referrers(t.Context(), "r", subject, "", "", 3)
		require.NoError(t, err)
		require.True(t, more)
		rest, more, err := s.Referrers(t.Context(), "r", subject, "", first[2].Digest, 100)
		require.NoError(t, err)
		require.False(t, more)
		require.Equal(t, all, append(first, rest...))
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", all[0].Digest, ""))
		all, _, err = s.Referrers(t.Context(), "r", subject, "", "", 100)
		require.NoError(t, err)
		require.Len(t, all, 7)
	})
}

func TestMount(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	d := imagestest.PutBlob(t, s, "from", imagestest.Random(200_000, 1)).Digest
	for _, from := range []string{"from", ""} {
		b, err := s.Mount(t.Context(), "to"+from, from, d, "")
		require.NoError(t, err)
		require.Equal(t, d, b.Digest)
		imagestest.ReadBlob(t, s, "to"+from, d)
	}
	_, err := s.Mount(t.Context(), "to", "elsewhere", d, "")
	require.ErrorIs(t, err, images.ErrBlobUnknown)
	_, err = s.Mount(context.Background(), "to", "", digest.FromString("no"), "")
	require.ErrorIs(t, err, images.ErrBlobUnknown)
}
