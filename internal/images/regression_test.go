package images_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// This file has minimal reproductions of the bugs that the model has found.

// storeAt returns a registry whose clock runs ahead by the given duration.
func storeAt(t *testing.T, groups kv.Store, ahead time.Duration) *images.Store {
	now := func() time.Time { return time.Now().Add(ahead) }
	return imagestest.Open(t, groups, store.Options{Now: now}, db.Options{Now: now})
}

// Regression test: a registry with a slow clock wrote a tombstone that was older than the tag. The
// reachable groups accepted the tombstone, and the unreachable group later brought the tag back.
// The tag list had the same bug.
func TestSlowerClockDeletesTag(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	fast, slow := storeAt(t, groups, time.Minute), storeAt(t, groups, 0)
	m := imagestest.PutImage(t, fast, "r", 1, "v1")
	groups.Stop(3)
	require.NoError(t, imagestest.DeleteTag(t.Context(), slow, "r", "v1", ""))
	groups.Start(3)
	groups.Stop(1)
	_, err := slow.Tag(t.Context(), "r", "v1")
	require.ErrorIs(t, err, images.ErrTagUnknown)
	require.Empty(t, imagestest.TagsOf(t, slow, "r"))
	_, err = slow.Manifest(t.Context(), "r", m.Digest)
	require.NoError(t, err)
}

func deleting(t *testing.T, s *images.Store, repository string, d digest.Digest) *format.Record {
	rec, err := s.DB().Records().Read(t.Context(), db.ManifestKey(repository, d))
	require.NoError(t, err)
	rec, err = s.DB().SetState(t.Context(), rec, format.StateDeleting, db.StepDeleting)
	require.NoError(t, err)
	return rec
}

// Regression test: a child manifest was reported as missing while its deletion was in progress or
// interrupted, although an index referenced the child.
func TestIndexCanReadChildBeingDeleted(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	child := imagestest.PutImage(t, s, "r", 1)
	imagestest.PutIndex(t, s, "r", "", child)
	deleting(t, s, "r", child.Digest)
	_, err := s.Manifest(t.Context(), "r", child.Digest)
	require.NoError(t, err)
	var used *images.InUseError
	require.ErrorAs(t, imagestest.DeleteManifest(t.Context(), s, "r", child.Digest, ""), &used)
}

// Regression test: a blob could be deleted while its manifest was being deleted. A push then
// revived the manifest without the blob.
func TestManifestBeingDeletedProtectsBlob(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Grace: time.Nanosecond})
	config, layer := imagestest.PutBlob(t, s, "r", imagestest.Random(10, 1)), imagestest.PutBlob(t, s, "r", imagestest.Random(10, 2))
	m := imagestest.Put(t, s, "r", imagestest.Image(t, config, nil, layer))
	deleting(t, s, "r", m.Digest)
	var used *images.InUseError
	require.ErrorAs(t, s.DeleteBlob(t.Context(), "r", layer.Digest), &used)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	require.NoError(t, s.DeleteBlob(t.Context(), "r", layer.Digest))
}

// An index is pushed just as the deletion of its child finishes. The child must survive, even if
// the deletion's remaining writes arrive late.
func TestIndexKeepsAChildThatIsBeingDeleted(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	child := imagestest.PutImage(t, s, "r", 1)
	rec := deleting(t, s, "r", child.Digest)
	imagestest.PutIndex(t, s, "r", "", child)
	_, err := s.DB().SetState(t.Context(), rec, format.StateDeleted, db.StepDeleted)
	require.NoError(t, err)
	_, err = s.Manifest(t.Context(), "r", child.Digest)
	require.NoError(t, err)
}

// Regression test: a delayed removal from the catalog took effect after the repository had a
// manifest again.
func TestLateRemovalFromTheCatalog(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	m := imagestest.PutImage(t, s, "r", 1)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	require.Empty(t, imagestest.Repositories(t, s))
	l, err := s.DB().Records().List(t.Context(), db.ManifestsList("r"))
	require.NoError(t, err)
	imagestest.PutImage(t, s, "r", 1)
	require.NoError(t, s.DB().Records().Append(t.Context(), db.CatalogList, format.Drop("r", l.Fence())))
	require.Equal(t, []string{"r"}, imagestest.Repositories(t, s))
}

// Regression test: a push added its repository to the catalog after a deletion had emptied it.
func TestLateAdditionToTheCatalog(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	deleting := imagestest.NewStore(t, groups, db.Options{})
	m := imagestest.PutImage(t, deleting, "r", 1)
	// The push finds the repository missing, as after the deletion of an earlier image.
	records := deleting.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.CatalogList, format.Drop("r", records.Now())))
	racing := &kvtest.Interleaved{Store: groups, Key: db.CatalogList}
	racing.Action = func() { require.NoError(t, imagestest.DeleteManifest(t.Context(), deleting, "r", m.Digest, "")) }
	pushing := storeAt(t, racing, time.Minute)
	require.NoError(t, pushing.DB().AddToCatalog(t.Context(), "r"))
	require.Empty(t, imagestest.Repositories(t, deleting))
}

// Regression test: one registry moved a tag while another deleted an image that the tag had once
// pointed to. The deletion rewrote the tag's old value with a new timestamp in one group. Readers
// preferred that copy, and the acknowledged push was lost.
func TestPushWhileAnOldImageIsDeleted(t *testing.T) {
	for late := range uint32(3) {
		groups := imagestest.NewMemStore(1, 2, 3)
		pushing := imagestest.NewStore(t, groups, db.Options{})
		old := imagestest.PutImage(t, pushing, "r", 1, "latest")
		imagestest.PutImage(t, pushing, "r", 2, "latest")
		key := format.RecordKey(db.TagKey("r", "latest"))
		var once sync.Once
		var next *db.Manifest
		// The deletion's write reaches one group after the push, and the other groups before it.
		cleaning := imagestest.NewStore(t, &hookedStore{
			Store: groups,
			before: func(group uint32, k string) {
				if k == key && group == late+1 {
					once.Do(func() { next = imagestest.PutImage(t, pushing, "r", 3, "latest") })
				}
			},
			after: func(uint32, string) {},
		}, db.Options{})
		require.NoError(t, imagestest.DeleteManifest(t.Context(), cleaning, "r", old.Digest, ""))
		if next == nil { // the deletion did not write the tag
			next = imagestest.PutImage(t, pushing, "r", 3, "latest")
		}
		for _, downGroup := range []uint32{1, 2, 3} {
			groups.Stop(downGroup)
			require.Equal(t, next.Digest, imagestest.Resolve(t, pushing, "r", "latest"), "without group %d", downGroup)
			groups.Start(downGroup)
		}
	}
}

// Regression test: a registry was suspended during a push, and its client disconnected. A newer
// build was then pushed through another registry. The old push resumed and overwrote the newer
// build.
func TestPushOfDisconnectedClient(t *testing.T) {
	for _, at := range []string{"users:", "manifests:", "manifest:", "tags:", "tag:"} { // the write at which the push is suspended
		groups := imagestest.NewMemStore(1, 2, 3)
		other := imagestest.NewStore(t, groups, db.Options{})
		imagestest.PutImage(t, other, "r", 1, "latest")
		m := imagestest.PutImage(t, other, "r", 2)
		config := imagestest.PutBlob(t, other, "r", imagestest.Random(100, 3))
		old := imagestest.Image(t, config, nil)
		ctx, giveUp := context.WithCancel(t.Context())
		racing := &kvtest.Interleaved{Store: groups, Key: at + "*"}
		racing.Action = func() {
			giveUp()
			imagestest.Put(t, other, "r", m.Content, "latest")
		}
		suspended := imagestest.NewStore(t, racing, db.Options{})
		_, _ = suspended.PutManifest(ctx, "r", images.PutManifest{Content: old, Tags: []string{"latest"}})
		require.Error(t, ctx.Err(), "it has written nothing with a key that begins with %s", at)
		require.Equal(t, m.Digest, imagestest.Resolve(t, other, "r", "latest"), "suspended at %s", at)
	}
}

// Regression test: a second push of a manifest wrote a new version without new back-references. If
// the manifest and its blob were deleted just before that write, the manifest came back without the
// blob.
func TestRepeatedPushProtectsBlob(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	other := imagestest.NewStore(t, groups, db.Options{})
	config := imagestest.PutBlob(t, other, "r", imagestest.Random(100, 1))
	request := images.PutManifest{Content: imagestest.Image(t, config, nil)}
	interrupt := func() {}
	s := imagestest.NewStore(t, &hookedStore{
		Store: groups,
		before: func(_ uint32, key string) {
			if strings.HasPrefix(key, "manifest:") {
				interrupt()
			}
		},
		after: func(uint32, string) {},
	}, db.Options{})
	m, err := s.PutManifest(t.Context(), "r", request)
	require.NoError(t, err)

	var deletions []error
	interrupt = func() {
		deletions = append(deletions, imagestest.DeleteManifest(t.Context(), other, "r", m.Digest, ""), other.DeleteBlob(t.Context(), "r", config.Digest))
	}
	_, err = s.PutManifest(t.Context(), "r", request)
	require.NoError(t, err)
	require.Len(t, deletions, 2)
	require.NoError(t, deletions[0])
	var used *images.InUseError
	require.ErrorAs(t, deletions[1], &used)
}

// unread wraps a store so that reads from one group fail.
type unread struct {
	kv.Store
	group uint32
}

func (s unread) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if group == s.group {
		return kv.Value{}, imagestest.ErrDown
	}
	return s.Store.Read(ctx, group, key, offset, size)
}

// hookedStore calls hooks before and after each write.
type hookedStore struct {
	kv.Store
	before func(group uint32, key string)
	after  func(group uint32, key string)
}

func (s *hookedStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	s.before(group, key)
	err := s.Store.Write(ctx, group, key, w)
	s.after(group, key)
	return err
}

// Regression test: a compare-and-swap of a tag reached one group, a reader copied the new value to
// a majority, and another registry then replaced the value. When the other two groups refused the
// original swap, the swap was retried, and the tag flipped back.
func TestSwapThatWasReplacedIsNotRepeated(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	other := imagestest.NewStore(t, unread{groups, 2}, db.Options{}) // forces it to read the first group
	base := imagestest.PutImage(t, other, "r", 1, "v1")
	key := format.RecordKey(db.TagKey("r", "v1"))
	next := imagestest.PutImage(t, other, "r", 3)
	var replaced error
	var once, twice sync.Once
	taken := make(chan struct{})
	slow := imagestest.NewStore(t, &hookedStore{
		Store: groups,
		before: func(group uint32, k string) {
			if k != key || group == 1 {
				return
			}
			<-taken
			once.Do(func() {
				_, replaced = other.PutManifest(t.Context(), "r", images.PutManifest{Content: next.Content, Tags: []string{"v1"}})
			})
		},
		after: func(group uint32, k string) {
			if k == key && group == 1 {
				twice.Do(func() { close(taken) })
			}
		},
	}, db.Options{})
	m := imagestest.PutImage(t, slow, "r", 2, "v1")
	require.NoError(t, replaced)
	tag, err := other.Tag(t.Context(), "r", "v1")
	require.NoError(t, err)
	require.Equal(t, next.Digest, tag.Digest)
	require.Len(t, tag.History, 2)
	require.Equal(t, m.Digest, tag.History[0].Digest)
	require.Equal(t, base.Digest, tag.History[1].Digest)
}

// Regression test: the list entries of a PUT arrived after a deletion had found the repository
// empty, and the PUT was then refused. The PUT's tag was removed from the tag list, but the
// repository stayed in the catalog.
func TestRefusedPutLeavesNoRepository(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	other := imagestest.NewStore(t, groups, db.Options{})
	config, layer := imagestest.PutBlob(t, other, "r", imagestest.Random(10, 1)), imagestest.PutBlob(t, other, "r", imagestest.Random(10, 2))
	m := imagestest.Put(t, other, "r", imagestest.Image(t, config, nil, layer))
	var once sync.Once
	var deleted error
	var written sync.WaitGroup // waits for the manifest's new version, which the deletion must see
	written.Add(3)
	var groupOnce [4]sync.Once
	s := imagestest.NewStore(t, &hookedStore{
		Store: groups,
		before: func(_ uint32, key string) {
			if key == db.TagsList("r") {
				written.Wait()
				once.Do(func() {
					voidPins(t, other, m)
					deleted = imagestest.DeleteManifest(t.Context(), other, "r", m.Digest, "")
					member, err := other.DB().Records().Read(t.Context(), db.LinkKey("r", layer.Digest))
					require.NoError(t, err)
					_, err = other.DB().SetState(t.Context(), member, format.StateTombstone, db.StepRemoved) // simulate a purge
					require.NoError(t, err)
				})
			}
		},
		after: func(group uint32, key string) {
			if key == format.RecordKey(db.ManifestKey("r", m.Digest)) {
				groupOnce[group].Do(written.Done)
			}
		},
	}, db.Options{})
	var missing *images.MissingError
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
	require.ErrorAs(t, err, &missing)
	require.NoError(t, deleted)
	_, _, err = s.Tags(t.Context(), "r", "", 10)
	require.ErrorIs(t, err, images.ErrNameUnknown)
	require.Empty(t, imagestest.Repositories(t, s))
}

// leftChunks empties the trash with a registry whose clock is a day ahead, and returns the extents
// that still have chunks in any group.
func leftChunks(t *testing.T, groups *imagestest.MemStore) (extents []string) {
	_, err := gc.New(storeAt(t, groups, 26*time.Hour), gc.Options{}).EmptyTrash(t.Context())
	require.NoError(t, err)
	for key := range groups.Records[1] {
		if id, ok := strings.CutPrefix(key, "chunk:"); ok {
			id, _, _ = strings.Cut(id, ":")
			extents = append(extents, id)
		}
	}
	slices.Sort(extents)
	return slices.Compact(extents)
}

// Regression test: two clients pushed the same new layer concurrently. The second blob record
// replaced the first record, whose content leaked. The remaining chunks of a damaged layer also
// leaked when the layer was pushed again.
func TestOneContentOfABlobStays(t *testing.T) {
	for _, what := range []string{"pushed twice", "pushed again"} {
		t.Run(what, func(t *testing.T) {
			groups := imagestest.NewMemStore(1, 2, 3)
			other := storeAt(t, groups, -time.Minute) // so that its record is the older one
			content := imagestest.Random(200<<10, 1)
			d := digest.FromBytes(content)
			push := func(s *images.Store) error {
				_, err := s.PutBlob(t.Context(), "r", bytes.NewReader(content), d, "")
				return err
			}
			var once sync.Once
			var pushed error
			s := imagestest.NewStore(t, &hookedStore{
				Store: groups,
				before: func(_ uint32, key string) {
					if key == format.RecordKey(db.BlobKey(d)) && what == "pushed twice" {
						once.Do(func() { pushed = push(other) })
					}
				},
				after: func(uint32, string) {},
			}, db.Options{})
			require.NoError(t, push(s))
			require.NoError(t, pushed)
			if what == "pushed again" {
				rec, err := s.DB().Records().Read(t.Context(), db.BlobKey(d))
				require.NoError(t, err)
				_, err = s.DB().SetState(t.Context(), rec, format.StateQuarantined, 1)
				require.NoError(t, err)
				require.NoError(t, push(s))
			}
			require.Equal(t, content, imagestest.ReadBlob(t, s, "r", d))
			rec, err := s.DB().Records().Read(t.Context(), db.BlobKey(d))
			require.NoError(t, err)
			require.Equal(t, []string{rec.Content.Extents[0].ID.String()}, leftChunks(t, groups))
		})
	}
}

// Regression test: two registries pointed a tag at the same manifest concurrently. The registry
// whose clock was ahead found the tag already set, but left a list entry that was newer than the
// tag. That entry survived the tag's deletion.
func TestNameIsNotNewerThanItsTag(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	slow := storeAt(t, groups, 0)
	m := imagestest.PutImage(t, slow, "r", 1)
	put := func(s *images.Store) error {
		_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
		return err
	}
	var faster error
	racing := &kvtest.Interleaved{Store: groups, Key: format.RecordKey(db.TagKey("r", "v1"))}
	racing.Action = func() { faster = put(slow) }
	fast := storeAt(t, racing, time.Minute)
	require.NoError(t, put(fast))
	require.NoError(t, faster)
	third := storeAt(t, groups, 0)
	require.NoError(t, imagestest.DeleteTag(t.Context(), third, "r", "v1", ""))
	require.Empty(t, imagestest.TagsOf(t, third, "r"))
}

// Regression test: pushing a condemned layer again did not reset its age, so the next garbage
// collection removed the layer in the middle of the push.
func TestRepushResetsLayerAge(t *testing.T) {
	for hours := range 12 {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		l := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, 1))
		a.Pass(hours)
		imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, 1))
		a.Pass(2)
		_, err := a.Blob(t.Context(), "r", l.Digest)
		require.NoError(t, err, "after %d hours", hours)
	}
}

// Regression test: if a manifest was refused, the blobs that it referred to could not be deleted
// until a grace period had passed.
func TestRefusedManifestUsesNothing(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	subject := imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, v1.Descriptor{
		MediaType: v1.MediaTypeImageLayer, Digest: digest.FromBytes(imagestest.Random(10, 1)), Size: 10,
	})
	referrer := putImageFor(t, a.Store, subject)
	put := func() error {
		_, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: subject, Tags: []string{"v1"}})
		return err
	}
	var missing *images.MissingError
	require.ErrorAs(t, put(), &missing)
	require.NoError(t, a.DeleteBlob(t.Context(), "r", digest.FromBytes([]byte("{}"))))
	a.Pass(imagestest.Long)
	_, err := a.Manifest(t.Context(), "r", referrer) // the referrer's subject was never stored
	require.NoError(t, err)
	imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, 1))
	require.NoError(t, put())
	_, err = a.Tagged(t.Context(), "r", "v1")
	require.NoError(t, err)
}

// putImageFor pushes an image with the given manifest as its subject.
func putImageFor(t *testing.T, s *images.Store, subject []byte) digest.Digest {
	config := imagestest.PutBlob(t, s, "r", imagestest.Random(10, 7))
	m, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, func(m *v1.Manifest) {
		m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromBytes(subject), Size: int64(len(subject))}
	})})
	require.NoError(t, err)
	return m.Digest
}

// Regression test: garbage collection condemned a layer in a minority of the groups and crashed.
// Hours later a push found the layer and answered 201. The next read or review then saw the
// minority's version, and the layer was lost.
func TestLayerCondemnedByMinority(t *testing.T) {
	for _, next := range []string{"pull", "review"} {
		t.Run(next, func(t *testing.T) {
			groups := imagestest.NewMemStore(1, 2, 3)
			a := imagestest.NewRegistry(t, groups)
			l := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, 1))
			rec, err := a.DB().Records().Read(t.Context(), db.LinkKey("r", l.Digest))
			require.NoError(t, err)
			groups.Stop(2)
			groups.Stop(3)
			_, err = a.DB().SetState(t.Context(), rec, format.StateCondemned, db.StepCondemned)
			require.Error(t, err)
			groups.Start(2)
			groups.Start(3)
			a.Advance(5 * time.Hour)
			groups.Stop(1)
			imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10, 1))
			groups.Start(1)
			if next == "review" {
				imagestest.RunGC(t, a.Store, gc.RunOptions{})
			} else {
				groups.Stop(3)
			}
			_, err = a.Blob(t.Context(), "r", l.Digest)
			require.NoError(t, err)
		})
	}
}

// Regression test: a child of a deleted index was pushed again for a new index. Garbage collection
// removed the child before the new index arrived.
func TestRepushResetsChildAge(t *testing.T) {
	for hours := range 12 {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		child := imagestest.PutImage(t, a.Store, "r", 1)
		index := imagestest.Index(t, imagestest.PointTo(child))
		put := images.PutManifest{Content: index, MediaType: v1.MediaTypeImageIndex}
		m, err := a.PutManifest(t.Context(), "r", put)
		require.NoError(t, err)
		a.Pass(5)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		a.Pass(hours)
		imagestest.PutImage(t, a.Store, "r", 1)
		a.Pass(2)
		_, err = a.PutManifest(t.Context(), "r", put)
		require.NoError(t, err, "after %d hours", hours)
	}
}
