package gc_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func TestPurge(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		secret, base := imagestest.Random(300_000, 1), imagestest.Random(300_000, 2)
		config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
		put := func(tag string, layers ...[]byte) *db.Manifest {
			var list []v1.Descriptor
			for _, l := range layers {
				list = append(list, imagestest.PutBlob(t, a.Store, "r", l))
			}
			return a.Put("r", imagestest.Image(t, config, nil, list...), tag)
		}
		clean, leak := put("clean", base), put("leak", base, secret)
		_, err := a.Mount(t.Context(), "other", "r", digest.FromBytes(secret), "")
		require.NoError(t, err)

		var used *images.InUseError
		_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: digest.FromBytes(secret)})
		require.ErrorAs(t, err, &used)
		require.Equal(t, string(leak.Digest), used.User)
		a.Advance(2 * gc.PendingUseTimeout) // let the protection of in-progress pushes expire

		purge := gc.Purge{Repository: "r", Digest: leak.Digest, DryRun: true}
		before := a.Keys("")
		dry, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), purge)
		require.NoError(t, err)
		require.Equal(t, before, a.Keys(""))
		imagestest.RequireComplete(t, a.Store, "r", leak)
		purge.DryRun = false
		done, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), purge)
		require.NoError(t, err)
		require.Equal(t, dry, done, "a dry run predicts the result")
		require.Equal(t, []string{"leak"}, done.Tags)
		require.Equal(t, []digest.Digest{digest.FromBytes(secret)}, done.Blobs)
		require.Empty(t, done.Gone)
		require.Contains(t, done.Shared, gc.SharedBlob{Digest: digest.FromBytes(secret), User: "other", Repositories: []string{"other"}})
		require.Contains(t, done.Shared, gc.SharedBlob{Digest: digest.FromBytes(base), User: string(clean.Digest)})
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: leak.Digest})
		require.ErrorIs(t, err, images.ErrTooLate)
		require.ErrorContains(t, err, "purged")
		_, err = a.Blob(t.Context(), "r", digest.FromBytes(secret))
		require.ErrorIs(t, err, images.ErrBlobUnknown)
		require.Equal(t, secret, imagestest.ReadBlob(t, a.Store, "other", digest.FromBytes(secret)))

		done, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "other", Digest: digest.FromBytes(secret)})
		require.NoError(t, err)
		require.Equal(t, []digest.Digest{digest.FromBytes(secret)}, done.Gone)
		require.EqualValues(t, len(secret), done.Bytes)
		require.Equal(t, 4*len(groups), a.Keys("chunk:"), "the chunks are removed immediately; the base's chunks are in the trash once")
		_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "other", Digest: digest.FromBytes(secret)})
		require.NoError(t, err, "repeating it does no harm")
		_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "other", Digest: digest.FromString("x")})
		require.ErrorIs(t, err, images.ErrManifestUnknown)
		imagestest.RequireComplete(t, a.Store, "r", clean)
		a.Pass(imagestest.Long)
		imagestest.RequireComplete(t, a.Store, "r", clean)

		// A purged image can be pushed again.
		imagestest.RequireComplete(t, a.Store, "r", put("again", base, secret))
		a.Pass(imagestest.Long)
		imagestest.ReadBlob(t, a.Store, "r", digest.FromBytes(secret))
	}
}

// A refused purge removes nothing, and reports that it has removed nothing.
func TestRefusedPurgeRemovesNothing(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	child, release := imagestest.PutImage(t, a.Store, "team/app", 1, "child"), imagestest.PutImage(t, a.Store, "team/app", 2, "v1", "latest")
	index := imagestest.PutIndex(t, a.Store, "team/app", "index", child)
	a.DB().SetRules(imagestest.Releases)
	a.Advance(2 * gc.PendingUseTimeout)
	for _, dry := range []bool{true, false} {
		var used *images.InUseError
		done, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "team/app", Digest: child.Digest, DryRun: dry})
		require.ErrorAs(t, err, &used)
		require.Equal(t, gc.Purged{}, done)
		var held *db.PolicyError
		done, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "team/app", Digest: release.Digest, DryRun: dry})
		require.ErrorAs(t, err, &held)
		require.Equal(t, gc.Purged{}, done)
	}
	require.Equal(t, []string{"child", "index", "latest", "v1"}, imagestest.TagsOf(t, a.Store, "team/app"))
	imagestest.RequireComplete(t, a.Store, "team/app", index)
	imagestest.RequireComplete(t, a.Store, "team/app", release)
}

func TestPurgeNeedsEveryGroup(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	a.Advance(2 * gc.PendingUseTimeout)
	a.Groups.Stop(2)
	_, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
	require.Error(t, err)
	imagestest.RequireComplete(t, a.Store, "r", m)
	a.Groups.Start(2)
	_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	blobs := 0
	for range a.Existing("blob:") {
		blobs++
	}
	require.Zero(t, blobs)
}

// A purge does not remove a blob if an upload that is still in progress may need the blob.
func TestPurgeReportsNoBlobWhoseContentStays(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	for _, blob := range m.Document().Blobs() {
		require.NoError(t, a.DB().Announce(t.Context(), "r", blob.Digest))
	}
	done, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
	require.ErrorIs(t, err, gc.ErrPushInProgress)
	require.Empty(t, done.Blobs)
}

func TestPurgeRespectsPushInProgress(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	layer := imagestest.PutBlob(t, s, "r", []byte("layer"))
	user := format.Add(db.ManifestBackref(digest.FromString("a manifest")), s.DB().Records().Now())
	require.NoError(t, s.DB().Records().Append(t.Context(), db.BackrefList("r", layer.Digest), user))
	_, err := gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: layer.Digest})
	require.ErrorIs(t, err, gc.ErrPushInProgress)
	imagestest.ReadBlob(t, s, "r", layer.Digest)
}

// Purging an image also removes and reports the tags of its attachments.
func TestPurgeOfASignedImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	imagestest.Sign(t, a.Store, "r", m, ".sig", 10)
	a.Advance(2 * gc.PendingUseTimeout)
	purge := gc.Purge{Repository: "r", Digest: m.Digest, DryRun: true}
	dry, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), purge)
	require.NoError(t, err)
	purge.DryRun = false
	done, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), purge)
	require.NoError(t, err)
	require.Equal(t, dry, done)
	require.Equal(t, []string{"v1", images.AttachedTags(m.Digest)[0]}, done.Tags)
	require.Empty(t, imagestest.Repositories(t, a.Store))
}

// A blob that was deleted and then purged cannot be restored, even while another repository has it.
func TestPurgedAfterDeletion(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		secret := imagestest.Random(1000, 1)
		config, layer := imagestest.PutBlob(t, a.Store, "r", []byte("{}")), imagestest.PutBlob(t, a.Store, "r", secret)
		m := a.Put("r", imagestest.Image(t, config, nil, layer), "v1")
		_, err := a.Mount(t.Context(), "other", "r", layer.Digest, "")
		require.NoError(t, err)
		a.Advance(2 * gc.PendingUseTimeout)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
		require.NoError(t, a.DeleteBlob(t.Context(), "r", layer.Digest))
		rehearsal := images.Undelete{Repository: "r", Digest: m.Digest, DryRun: true}
		_, err = a.Undelete(t.Context(), rehearsal)
		require.NoError(t, err, "until it is purged")

		for range 2 {
			_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: layer.Digest})
			require.NoError(t, err)
		}
		_, err = a.Undelete(t.Context(), rehearsal)
		require.ErrorIs(t, err, images.ErrTooLate)
		require.Equal(t, secret, imagestest.ReadBlob(t, a.Store, "other", layer.Digest))

		imagestest.PutBlob(t, a.Store, "r", secret) // a client that has the content can push it again
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.NoError(t, err)
		imagestest.RequireComplete(t, a.Store, "r", m)
	}
}

// If an image is pushed again at any point during its purge, the newly pushed image is either
// removed completely or left intact.
func TestPurgeWithConcurrentPush(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		for at, ended := int64(1), false; !ended; at += imagestest.Stride(3) {
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
			if deleted {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
			}
			a.Advance(2 * gc.PendingUseTimeout)
			storage := imagestest.NewInterrupted(a.Groups)
			ended = true
			storage.Interrupt(at, func() {
				ended = false
				m = imagestest.PutImage(t, a.Store, "r", 1, "v2")
			})
			purger := a.Another(storage)
			done, err := gc.New(purger, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
			storage.Interrupt(math.MaxInt64, nil)
			if err != nil {
				require.ErrorIs(t, err, gc.ErrPushInProgress, "after %d operations", at)
			}
			require.NoError(t, purger.Records().Close())
			if _, gone := a.Tagged(t.Context(), "r", "v2"); gone == nil {
				imagestest.RequireComplete(t, a.Store, "r", m)
			} else if !ended && err == nil {
				require.ErrorIs(t, gone, images.ErrManifestUnknown)
				require.Contains(t, done.Tags, "v2", "after %d operations", at)
			}
		}
	}
}

// Once a blob's record is erased, only the trash knows its chunks.
func TestKilledPurgeLeaksNoContent(t *testing.T) {
	for at, ended := int64(1), false; !ended; at += imagestest.Stride(1) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
		layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(2*format.InlineLimit, 1))
		m := a.Put("r", imagestest.Image(t, config, nil, layer), "v1")
		a.Advance(2 * gc.PendingUseTimeout)
		storage := imagestest.NewInterrupted(a.Groups)
		storage.Interrupt(at, nil)
		purger := a.Another(storage)
		_, err := gc.New(purger, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
		ended = err == nil
		require.NoError(t, purger.Records().Close())

		known, err := a.KnowsBlob(t.Context(), layer.Digest)
		require.NoError(t, err)
		a.Pass(3)
		require.Equal(t, known, a.Keys("chunk:") > 0, "after %d operations", at)
	}
}

// An unfinished push protects the blobs that it has announced. The purge says which blobs remain,
// and removes them when it is repeated.
func TestPurgeNamesTheBlobsThatMustWait(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config, secret := imagestest.PutBlob(t, a.Store, "r", []byte("{}")), imagestest.PutBlob(t, a.Store, "r", []byte("a password"))
	leak := a.Put("r", imagestest.Image(t, config, nil, secret), "leak")
	a.Advance(gc.PendingUseTimeout)
	records := a.DB().Records()
	for _, d := range []digest.Digest{config.Digest, secret.Digest} {
		announcement := format.Add(db.ManifestBackref(digest.FromString("never written")), records.Now())
		require.NoError(t, records.Append(t.Context(), db.BackrefList("r", d), announcement))
	}

	collector := gc.New(a.Store, gc.Options{})
	_, predicted := collector.Purge(t.Context(), gc.Purge{Repository: "r", Digest: leak.Digest, DryRun: true})
	done, err := collector.Purge(t.Context(), gc.Purge{Repository: "r", Digest: leak.Digest})
	require.ErrorIs(t, err, gc.ErrPushInProgress)
	require.EqualError(t, predicted, err.Error())
	require.True(t, done.Manifest)

	a.Advance(gc.PendingUseTimeout + time.Second)
	require.ErrorContains(t, err, "r@"+string(secret.Digest))
	done, err = collector.Purge(t.Context(), gc.Purge{Repository: "r", Digest: leak.Digest})
	require.NoError(t, err)
	require.ElementsMatch(t, []digest.Digest{config.Digest, secret.Digest}, done.Gone)
}

// Backups still have a manifest that garbage collection has erased.
func TestPurgeOfAnErasedManifest(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	a.Pass(imagestest.Long)
	require.NoError(t, a.CheckNotPurged(t.Context(), "r", m.Digest))

	_, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest, By: images.ByPurge})
	require.ErrorContains(t, err, "already erased")
	require.ErrorIs(t, a.CheckNotPurged(t.Context(), "r", m.Digest), images.ErrPurged)
}

// A purge names all repositories that keep a blob, also if its own repository keeps the blob too.
func TestPurgeNamesEveryRepository(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	secret := imagestest.PutBlob(t, a.Store, "r", []byte("secret"))
	a.Put("r", imagestest.Image(t, config, nil), "clean")
	leak := a.Put("r", imagestest.Image(t, config, nil, secret), "leak")
	mount := func(repository string, blob v1.Descriptor) {
		_, err := a.Mount(t.Context(), repository, "r", blob.Digest, "")
		require.NoError(t, err)
	}
	var names []string
	for i := range gc.MaxSharing {
		names = append(names, fmt.Sprintf("copy/%03d", i))
		mount(names[i], secret)
	}
	mount("public", config)
	mount("purged", config)
	a.Advance(2 * gc.PendingUseTimeout)
	collector := gc.New(a.Store, gc.Options{})
	_, err := collector.Purge(t.Context(), gc.Purge{Repository: "purged", Digest: config.Digest})
	require.NoError(t, err)

	shared := func() map[digest.Digest]gc.SharedBlob {
		done, err := collector.Purge(t.Context(), gc.Purge{Repository: "r", Digest: leak.Digest, DryRun: true})
		require.NoError(t, err)
		blobs := make(map[digest.Digest]gc.SharedBlob)
		for _, blob := range done.Shared {
			blobs[blob.Digest] = blob
		}
		return blobs
	}
	blobs := shared()
	require.Equal(t, []string{"public"}, blobs[config.Digest].Repositories)
	require.Equal(t, names, blobs[secret.Digest].Repositories)
	require.False(t, blobs[secret.Digest].More)

	mount("one-more", secret)
	blobs = shared()
	require.Len(t, blobs[secret.Digest].Repositories, gc.MaxSharing)
	require.True(t, blobs[secret.Digest].More)
}
