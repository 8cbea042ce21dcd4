package integrity_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func changeState(t *testing.T, a *imagestest.Registry, key string, state format.State) {
	t.Helper()
	rec, err := a.DB().Records().Read(t.Context(), key)
	require.NoError(t, err)
	_, err = a.DB().SetState(t.Context(), rec, state, db.StepCondemned)
	require.NoError(t, err)
}

// A push that races with garbage collection leaves a link both condemned and in use.
func TestRebuildKeepsTheBlobOfACondemnedLink(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	layer := imagestest.PutBlob(t, a.Store, "app", []byte("layer"))
	image := a.Put("app", imagestest.Image(t, layer, nil), "1")
	imagestest.PutBlob(t, a.Store, "unused", []byte("layer"))
	changeState(t, a, db.LinkKey("app", layer.Digest), format.StateCondemned)
	a.Groups.RemoveListEntries(db.BlobBackrefList(layer.Digest), "app")

	a.Fsck(true)
	a.Pass(100)
	imagestest.RequireComplete(t, a.Store, "app", image)
}

func TestRebuildWaitsForAQuarantinedManifest(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	layer := imagestest.PutBlob(t, a.Store, "app", []byte("layer"))
	image := a.Put("app", imagestest.Image(t, layer, nil), "1")
	changeState(t, a, db.ManifestKey("app", image.Digest), format.StateQuarantined)
	users := db.BackrefList("app", layer.Digest)
	a.Groups.FlipLastBit(users)
	isDamaged := func() bool {
		damaged, err := a.DB().Records().IsListDamaged(t.Context(), users)
		require.NoError(t, err)
		return damaged
	}

	a.Fsck(true)
	require.True(t, isDamaged(), "only the damage keeps the layer")
	a.Fsck(true, acceptLoss)
	require.False(t, isDamaged())
}

func TestRetentionPausesAfterARunningImageIsLost(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, a.Store, "app", 1, "1")
	a.Pass(1)
	imagestest.PutImage(t, a.Store, "app", 2, "2")
	a.Pass(48)
	a.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "newest", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}})
	retained := func() []string {
		require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
		return imagestest.TagsOf(t, a.Store, "app")
	}
	records := a.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.RunningList, format.Add("app 1 production", records.Now())))
	a.Groups.FlipLastBit(db.RunningList)

	a.Fsck(true, acceptLoss)
	require.Equal(t, []string{"1", "2"}, retained())
	a.Groups.FlipLastBit(format.RecordKey(db.RetentionPauseKey))
	require.Equal(t, []string{"1", "2"}, retained(), "a damaged pause begins again")
	a.Pass(25)
	require.Equal(t, []string{"2"}, retained())
}

func TestUndeleteWorksWhileTheBlocksAreDamaged(t *testing.T) {
	ctx := t.Context()
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	image := imagestest.PutImage(t, a.Store, "app", 1, "1")
	require.NoError(t, imagestest.DeleteManifest(ctx, a, "app", image.Digest, ""))
	require.NoError(t, a.Block(ctx, denylist.Entry{Image: "docker.io/library/bad"}))
	a.Groups.FlipLastBit(db.BlocksList)

	_, err := a.Undelete(ctx, images.Undelete{Repository: "app", Tag: "1"})
	require.NoError(t, err)
	imagestest.RequireComplete(t, a.Store, "app", image)
}

// Pull rules accept the unscanned images that were pushed before the first scan.
func TestNoImagePredatesADamagedFirstScan(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	results := scans.New(a.Store)
	for key, read := range map[string]func(context.Context) (time.Time, error){db.ScanningKey: results.Began, db.CoverageKey: results.CoverageBegan} {
		require.NoError(t, a.DB().Records().Save(t.Context(), key, nil))
		a.Groups.FlipLastBit(format.RecordKey(key))
		began, err := read(t.Context())
		require.NoError(t, err)
		require.Zero(t, began.Unix(), key)
	}
}

func TestQuotaCountsATagWhoseTombstoneIsLost(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	rules := imagestest.Quota(policy.Quota{Name: "app", Prefix: "app", Bytes: 1 << 30})
	a.SetRules(rules)
	imagestest.PutImage(t, a.Store, "app", 1, "1")
	tag := db.QuotaItem{Kind: db.ItemTag, Repository: "app", Tag: "1"}
	records := a.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.LedgerList(&rules.Scopes("app")[0]), format.Drop(tag.Entry(), records.Now())))
	a.Advance(2 * imagestest.Day)

	require.NotEmpty(t, a.Fsck(true))
	require.Empty(t, a.Fsck(false))
}
