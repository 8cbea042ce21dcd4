package usage_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func TestSpace(t *testing.T) {
	racetest.SkipSequential(t)
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	a := imagestest.PutImage(t, s, "team/a", 1, "v1", "v2") // 1100 bytes in two blobs
	imagestest.PutImage(t, s, "team/a", 2, "v3")
	imagestest.PutImage(t, s, "team/b", 1, "v1")
	imagestest.PutImage(t, s, "teams", 2, "v1")
	m := a.Size // all manifests have the same size
	unused := int64(0)
	for _, parts := range []int{1, 3} {
		measured := func(within string, unique bool) ([]usage.Space, usage.Space) {
			list, total, fits, err := usage.New(s).SpaceInParts(t.Context(), within, unique, parts, 100)
			require.NoError(t, err)
			require.True(t, fits)
			return list, total
		}
		list, total := measured("team", false)
		require.Equal(t, []usage.Space{
			{Repository: "team/a", Tags: 3, Manifests: 2, Bytes: 2200 + 2*m, Unique: -1},
			{Repository: "team/b", Tags: 1, Manifests: 1, Bytes: 1100 + m, Unique: -1},
		}, list)
		require.Equal(t, usage.Space{Tags: 4, Manifests: 3, Bytes: 2200 + 2*m + unused, Unique: -1, Unused: unused}, total)
		list, _ = measured("", true)
		require.Len(t, list, 3)
		for _, l := range list {
			require.Zero(t, l.Unique, l.Repository)
		}
		imagestest.PutImage(t, s, "team/b", uint64(10+parts), "own")
		list, _ = measured("team/b", true)
		require.GreaterOrEqual(t, list[0].Unique, 1100+m)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "team/b", imagestest.PutImage(t, s, "team/b", uint64(10+parts)).Digest, ""))
		unused += 1100 // until its blobs are collected
	}
	_, _, fits, err := usage.New(s).SpaceInParts(t.Context(), "", false, 1, 2)
	require.NoError(t, err)
	require.False(t, fits)
	_, _, err = usage.New(s).Space(t.Context(), "other", false)
	require.ErrorIs(t, err, images.ErrNameUnknown)
}

// The total equals the usage that a quota counts. It includes unreferenced blobs, blobs of
// repositories without images, and foreign layers.
func TestSpaceMatchesQuotaUsage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().Options().Validation = db.Validation{Disabled: true}
	rules := imagestest.Quota(policy.Quota{Name: "team", Prefix: "team", Bytes: 1 << 40})
	a.DB().SetRules(rules)
	same := func(unused int64) {
		t.Helper()
		list, err := a.DB().Records().List(t.Context(), db.LedgerList(&rules.Scopes("team")[0]))
		require.NoError(t, err)
		_, total, err := usage.New(a.Store).Space(t.Context(), "team", false)
		require.NoError(t, err)
		require.Equal(t, imagestest.CountLedger(list, func(_, _ string) bool { return false }).Bytes, total.Bytes)
		require.Equal(t, unused, total.Unused)
	}
	imagestest.PutBlob(t, a.Store, "team/new", imagestest.Random(5000, 9))
	same(5000)
	deleted := imagestest.PutImage(t, a.Store, "team/a", 1, "v1") // 1100 bytes in two blobs
	imagestest.PutImage(t, a.Store, "team/b", 2, "v1")
	imagestest.PutImage(t, a.Store, "team/c", 2, "v1")
	imagestest.PutImage(t, a.Store, "other", 3, "v1")
	same(5000)
	imagestest.PutBlob(t, a.Store, "team/a", imagestest.Random(1000, 1_000_002)) // the same blob as in the other images
	imagestest.PutBlob(t, a.Store, "other", imagestest.Random(7000, 4))
	same(5000)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "team/a", deleted.Digest, ""))
	same(6100)
	for _, hours := range []int{4, 4, 4} {
		a.Pass(hours)
		_, total, err := usage.New(a.Store).Space(t.Context(), "team", false)
		require.NoError(t, err)
		same(total.Unused)
	}
	a.Pass(imagestest.Long)
	same(0)
}
