package gc_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// areNeeded may skip a review only if the review would change nothing. The test checks this for
// every kind of object, at every stage of the object's life.
func TestNeededAtOnce(t *testing.T) {
	longtest.Skip(t)
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		a.DB().Options().Validation = db.Validation{Platforms: "list", List: []db.Platform{{OS: "linux", Architecture: "amd64"}}}
		all := 0
		for round := range 4 {
			a.EveryKind(round)
			for range 6 {
				decided, wrong, err := gc.New(a.Store, gc.Options{}).NeededAtOnce(t.Context())
				require.NoError(t, err)
				require.Empty(t, wrong)
				all += decided
				a.Advance(5 * time.Hour)
			}
			a.Pass(1)
		}
		require.Greater(t, all, 100)
	}
}

// When a run ends, its reported progress equals the total that it reported at its start.
func TestProgressOfARun(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	for i := range 30 {
		imagestest.PutImage(t, a.Store, "r", uint64(i), fmt.Sprint("v", i))
	}
	a.Advance(48 * time.Hour)
	last, total := 0, 0
	_, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{Progress: func(done, all int) {
		require.GreaterOrEqual(t, done, last)
		require.True(t, total == 0 || total == all)
		last, total = done, all
	}})
	require.NoError(t, err)
	require.Greater(t, total, 30)
	require.Equal(t, total, last)
}

func TestImmediateRunReadsNoLayerOfAnExistingImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, a.Store, "kept", 1, "v1")
	deleted := imagestest.PutImage(t, a.Store, "deleted", 2, "v1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "deleted", deleted.Digest, ""))
	var keys []string
	a.Groups.Count = func(_, key string) { keys = append(keys, key) }
	result := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
	require.Equal(t, 2, result.Blobs)
	require.Contains(t, keys, format.RecordKey(db.LinkKey("deleted", digest.FromBytes(imagestest.Random(100, 2)))))
	require.NotContains(t, keys, format.RecordKey(db.LinkKey("kept", digest.FromBytes(imagestest.Random(100, 1)))))
}
