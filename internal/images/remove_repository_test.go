package images_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func TestRemoveRepository(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		elsewhere := imagestest.PutImage(t, a.Store, "s", 1, "v1")
		list := []*db.Manifest{imagestest.PutIndex(t, a.Store, "r", "index", imagestest.PutIndex(t, a.Store, "r", "inner", imagestest.PutImage(t, a.Store, "r", 1)), imagestest.PutImage(t, a.Store, "r", 2, "two"))}
		for i := range uint64(20) {
			list = append(list, imagestest.PutImage(t, a.Store, "r", 100+i, fmt.Sprint("v", i)))
		}
		list = append(list, imagestest.Attach(t, a.Store, "r", list[0], "signature"), imagestest.Sign(t, a.Store, "r", list[1], ".sig", 50), imagestest.Sign(t, a.Store, "r", list[0], ".att", 51))
		early := imagestest.PutImage(t, a.Store, "r", 60, "early")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", early.Digest, ""))
		a.Pass(1)
		before := imagestest.TagsOf(t, a.Store, "r")
		counts := func(dry bool) images.RemovedRepository {
			var seen images.RemovedRepository
			removed, err := imagestest.AsAdmin(a, "anna").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r", DryRun: dry, Found: func(i images.RemovedItem) {
				if i.Tag != "" {
					seen.Tags++
				} else {
					seen.Manifests++
				}
			}})
			require.NoError(t, err)
			require.Equal(t, seen.Manifests, removed.Manifests)
			require.Equal(t, seen.Tags, removed.Tags)
			require.Len(t, before, removed.Tags)
			return removed
		}
		require.Equal(t, 27, counts(true).Manifests)
		require.Equal(t, before, imagestest.TagsOf(t, a.Store, "r"))
		removed := counts(false)
		require.Equal(t, 27, removed.Manifests)
		require.WithinDuration(t, a.Now.Add(a.DB().Options().Grace), removed.Until, time.Minute)
		_, _, err := a.Tags(t.Context(), "r", "", 1)
		require.ErrorIs(t, err, images.ErrNameUnknown)
		require.Equal(t, []string{"s"}, imagestest.Repositories(t, a.Store))
		_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		require.ErrorIs(t, err, images.ErrNameUnknown)

		a.Pass(2)
		done, err := a.Undelete(t.Context(), images.Undelete{Repository: "r"})
		require.NoError(t, err)
		require.Len(t, done.Manifests, 27)
		require.Equal(t, before, imagestest.TagsOf(t, a.Store, "r"), "tags that were deleted earlier stay deleted")
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r"})
		require.ErrorIs(t, err, images.ErrNotDeleted)
		a.Pass(imagestest.Long)
		for _, m := range list {
			imagestest.RequireComplete(t, a.Store, "r", m)
		}

		counts(false)
		a.Pass(2 * imagestest.Long)
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r"})
		require.ErrorIs(t, err, images.ErrNotDeleted)
		imagestest.RequireComplete(t, a.Store, "s", elsewhere)
		require.Zero(t, a.Keys("removed:"))
		blobs := 0
		for d := range a.Existing("blob:") {
			blobs++
			imagestest.ReadBlob(t, a.Store, "s", digest.Digest(d))
		}
		require.Equal(t, 2, blobs, "only the other repository's blobs remain")
	}
}

// If a repository cannot be removed entirely, nothing in it is removed.
func TestRemovalOfARepositoryWithAnImmutableTag(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	for i := range uint64(5) {
		imagestest.PutImage(t, a.Store, "team/app", i, fmt.Sprint("build", i))
	}
	release := imagestest.PutImage(t, a.Store, "team/app", 9, "v1")
	a.DB().SetRules(imagestest.Releases)
	before := imagestest.TagsOf(t, a.Store, "team/app")
	for _, dry := range []bool{true, false} {
		removed, err := imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "team/app", DryRun: dry})
		var held *db.PolicyError
		require.ErrorAs(t, err, &held)
		require.Zero(t, removed)
		require.Equal(t, before, imagestest.TagsOf(t, a.Store, "team/app"))
	}
	imagestest.RequireComplete(t, a.Store, "team/app", release)
	a.DB().SetRules(nil)
	_, err := imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "team/app"})
	require.NoError(t, err)
	a.DB().SetRules(imagestest.Releases) // the tag is deleted, so the rule protects nothing
	_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "team/app"})
	require.ErrorIs(t, err, images.ErrNameUnknown)
}

// A second removal completes an interrupted removal, and an undelete restores what both have
// deleted.
func TestRemovalOfARepositoryIsFinished(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	half := false // how far a removal gets depends on scheduling
	for limit := 5; limit <= 120; limit += 5 {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		var list []*db.Manifest
		for i := range uint64(10) {
			list = append(list, imagestest.PutImage(t, a.Store, "r", i, fmt.Sprint("v", i)))
		}
		writes := 0
		a.Groups.Mu.Lock()
		a.Groups.Count = func(op, _ string) { // called with the lock held
			if op == "write" {
				writes++
			}
			a.Groups.Down[1] = writes >= limit
		}
		a.Groups.Mu.Unlock()
		_, err := imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		a.Groups.Mu.Lock()
		a.Groups.Count = nil
		a.Groups.Mu.Unlock()
		a.Groups.Start(1)
		left := 0
		for _, m := range list {
			if _, err := a.Manifest(t.Context(), "r", m.Digest); err == nil {
				left++
			}
		}
		half = half || err != nil && left > 0 && left < len(list)
		_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		if !errors.Is(err, images.ErrNameUnknown) { // the first removal had already finished
			require.NoError(t, err)
		}
		_, _, err = a.Tags(t.Context(), "r", "", 1)
		require.ErrorIs(t, err, images.ErrNameUnknown)
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r"})
		require.NoError(t, err)
		a.Pass(imagestest.Long)
		for _, m := range list {
			imagestest.RequireComplete(t, a.Store, "r", m)
		}
		require.Len(t, imagestest.TagsOf(t, a.Store, "r"), len(list))
	}
	require.True(t, half)
}

// An undelete must not look like a push in progress after its image was deleted again.
func TestDeletionAfterUndelete(t *testing.T) {
	for _, removeIndexFirst := range []bool{false, true} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
		child := imagestest.PutImage(t, a.Store, "r", 1)
		index := imagestest.PutIndex(t, a.Store, "r", "1", child)
		for range 2 {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
			_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "1"})
			require.NoError(t, err)
			if removeIndexFirst {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
			}
			_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
			require.NoError(t, err)
			_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: index.Digest})
			require.NoError(t, err)
			require.Equal(t, []string{"1"}, imagestest.TagsOf(t, a.Store, "r"))
			imagestest.RequireComplete(t, a.Store, "r", child)
		}
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
		freed := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
		require.Equal(t, 2, freed.RemovedManifests)
		require.Zero(t, a.Keys("chunk:"))
		require.Positive(t, freed.Blobs)
	}
}
