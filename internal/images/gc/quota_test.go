package gc_test

import (
	"bytes"
	"regexp"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

func TestRefusedUploadIsDiscarded(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(imagestest.Quota(policy.Quota{Name: "q", Prefix: "r", Bytes: 1000}))
	id := a.Part(1, 500_000)
	_, err := a.Finish(t.Context(), "r", id, -1, nil, digest.FromBytes(imagestest.Random(500_000, 1)), "")
	require.ErrorContains(t, err, "ask an administrator to raise the quota")
	uploads, err := gc.New(a.Store, gc.Options{}).UnfinishedUploads(t.Context())
	require.NoError(t, err)
	require.Empty(t, uploads)
	a.Pass(3)
	require.Zero(t, a.Keys("chunk:"))
}

func TestFreeQuota(t *testing.T) {
	for _, quota := range []policy.Quota{{Name: "q", Prefix: "team", Bytes: 6000}, {Name: "q", Repositories: policy.Patterns{"team/*"}, Bytes: 6000}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
		c := gc.New(a.Store, gc.Options{})
		used := func() int64 {
			list, err := usage.New(a.Store).Quotas(t.Context(), "team/app")
			require.NoError(t, err)
			if len(list) == 0 {
				return 0
			}
			return list[0].Bytes
		}
		index := imagestest.PutIndex(t, a.Store, "team/app", "1", imagestest.PutImage(t, a.Store, "team/app", 1), imagestest.PutImage(t, a.Store, "team/app", 2))
		imagestest.Attach(t, a.Store, "team/app", index, "signature")
		a.SetRules(imagestest.Quota(quota))
		size, err := a.Usage(t.Context(), "team/app", 100)
		require.NoError(t, err)
		require.Equal(t, size.Bytes, used(), "before a push has filled the ledger")

		large := imagestest.Random(5000, 3)
		push := func() error {
			_, err := a.PutBlob(t.Context(), "team/app", bytes.NewReader(large), digest.FromBytes(large), "")
			return err
		}
		require.ErrorIs(t, push(), db.ErrDenied)
		require.Equal(t, size.Bytes, used())

		// Another team has deleted an image with the same layers, and has then deleted the layers
		// too.
		other := imagestest.PutImage(t, a.Store, "other", 1, "1")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "other", other.Digest, ""))
		for _, blob := range other.Document().Blobs() {
			require.NoError(t, a.DeleteBlob(t.Context(), "other", blob.Digest))
		}
		_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "team/app"})
		require.NoError(t, err)
		require.ErrorContains(t, push(), "Free space")
		require.Greater(t, used(), int64(2200), "although the repository has left the catalog")

		_, err = c.FreeQuota(t.Context(), []string{"team/app", "other"}, time.Time{})
		require.ErrorContains(t, err, "other has no quota")
		_, err = c.FreeQuota(t.Context(), []string{"team/app"}, time.Time{})
		require.NoError(t, err)
		require.Zero(t, used())
		require.NoError(t, push())

		a.Pass(2) // empties the trash
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "other", Tag: "1"})
		require.NoError(t, err)
		imagestest.RequireComplete(t, a.Store, "other", other)
		require.Empty(t, a.Fsck(false))
	}
}

// A push that is refused halfway leaves layers that fill the quota. The refusal says when "Free
// space" can remove them, and that advice works.
func TestAdviceAfterRefusedPush(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Bytes: 12 << 10}))
	push := func(repository string, size int, seed uint64) error {
		layer := imagestest.Random(size, seed)
		_, err := a.PutBlob(t.Context(), repository, bytes.NewReader(layer), digest.FromBytes(layer), "")
		return err
	}
	free := func() gc.Result {
		done, err := gc.New(a.Store, gc.Options{}).FreeQuota(t.Context(), []string{"team/big", "team/kept"}, time.Time{})
		require.NoError(t, err)
		return done
	}
	kept := imagestest.PutImage(t, a.Store, "team/kept", 1, "1")
	for seed := range uint64(3) {
		require.NoError(t, push("team/big", 3<<10, seed))
		a.Advance(time.Minute)
	}
	require.ErrorContains(t, push("team/small", 2<<10, 5), "to make room sooner, delete images")
	err := push("team/small", 4<<10, 6)
	require.ErrorContains(t, err, "to make room sooner, ask an administrator", "deleting the only image would not be enough")
	advice := regexp.MustCompile(`9.0 KiB belong to unfinished pushes: to remove them, wait until (\S+) and choose "Free space"`).FindStringSubmatch(err.Error())
	require.NotNil(t, advice, err)
	until, err := time.Parse(time.RFC3339, advice[1])
	require.NoError(t, err)

	early := free()
	require.Zero(t, early.Blobs)
	require.Equal(t, db.AwaitedBlobs{Bytes: 9 << 10, Until: until}, early.Awaited)
	a.Advance(until.Sub(a.Now))
	require.Equal(t, 3, free().Blobs)
	require.NoError(t, push("team/small", 4<<10, 6))
	imagestest.RequireComplete(t, a.Store, "team/kept", kept)
}
