package integrity_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

func acceptLoss(opt *integrity.Options) { opt.Consent = check.DiscardUnreadable }

func TestEveryListFollowsItsDescription(t *testing.T) {
	for l := range schema.All() {
		t.Run(l.Prefix, func(t *testing.T) {
			ctx := t.Context()
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			imagestest.PutImage(t, a.Store, "app", 1, "1")
			records := a.DB().Records()
			name := l.Prefix
			if l.Scope != schema.Registry {
				name += "app"
			}
			require.NoError(t, records.Append(ctx, name, format.Add("lost", records.Now())))
			a.Groups.FlipLastBit(name)
			isDamaged := func() bool {
				list, err := records.SalvageList(ctx, name)
				require.NoError(t, err)
				return list.Damaged()
			}

			_, err := records.List(ctx, name)
			require.Equal(t, !l.Tolerated, errors.Is(err, store.ErrListDamaged))
			page := store.Gaps{OnlyIndexes: true}
			_, err = records.List(page.Tolerate(ctx), name)
			require.Equal(t, l.Tolerated || l.IsIndex, err == nil)

			suspect := func(opt *integrity.Options) { opt.Suspected = []string{name} }
			require.NotEmpty(t, a.Fsck(false, suspect))
			require.True(t, isDamaged())
			a.Fsck(true, suspect)
			require.Equal(t, !l.IsIndex, isDamaged(), "only consent gives up the unreadable entries")
			if !l.IsIndex {
				require.ErrorIs(t, records.RenewWithoutLoss(ctx, name), store.ErrListDamaged)
			}
			a.Fsck(true, suspect, acceptLoss)
			require.False(t, isDamaged())
			require.Empty(t, a.Fsck(false))
		})
	}
}

func TestPushesWorkWhileEveryListIsDamaged(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(imagestest.Quota(policy.Quota{Name: "app", Prefix: "app", Bytes: 1 << 30}))
	first := imagestest.PutImage(t, a.Store, "app", 1, "1")
	imagestest.Attach(t, a.Store, "app", first, "sbom")
	for key, value := range a.Groups.Values() {
		if format.ListOwner(value) == key {
			require.NotSame(t, schema.Undeclared, schema.Of(key), key)
			a.Groups.FlipLastBit(key)
		}
	}
	a.Store = a.Another(a.Groups)
	a.SetRules(imagestest.Quota(policy.Quota{Name: "app", Prefix: "app", Bytes: 1 << 30}))

	imagestest.PutImage(t, a.Store, "app", 1, "2")
	imagestest.PutImage(t, a.Store, "other", 1, "1")
	second := imagestest.PutImage(t, a.Store, "app", 2, "3")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "app", second.Digest, ""))
	_, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{Now: true})
	require.ErrorIs(t, err, store.ErrSkipped)
	imagestest.RequireComplete(t, a.Store, "app", first)

	a.Fsck(true)
	require.Equal(t, []string{"1", "2"}, imagestest.TagsOf(t, a.Store, "app"))
	require.Equal(t, []string{"app", "other"}, imagestest.Repositories(t, a.Store))
	require.Equal(t, 1, imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true}).Erased)
}

func TestNoRepairRevivesAGrant(t *testing.T) {
	for l := range schema.All() {
		if l.RevokedBy == "" {
			continue
		}
		ctx := t.Context()
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		records := a.DB().Records()
		require.NoError(t, records.Append(ctx, l.Prefix, format.Add("grant", records.Now())))
		require.NoError(t, records.Append(ctx, l.RevokedBy, format.Add("grant", records.Now())))
		require.NoError(t, records.Append(ctx, l.Prefix, format.Drop("grant", records.Now())))
		a.Groups.FlipLastBit(l.Prefix, l.RevokedBy)
		for _, consent := range []check.Consent{check.NoConsent, check.DiscardUnreadable} {
			require.Len(t, a.Fsck(true, func(opt *integrity.Options) { opt.Consent = consent }), 2)
			list, err := records.List(store.IgnoreGaps(ctx), l.Prefix)
			require.NoError(t, err)
			require.False(t, list.Has("grant"), l.Prefix)
		}
		require.Empty(t, a.Fsck(false))
	}
}

func TestErasureWaitsForTheRepairOfALoss(t *testing.T) {
	ctx := t.Context()
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	layer := imagestest.PutBlob(t, a.Store, "app", []byte("layer"))
	imagestest.PutBlob(t, a.Store, "old", []byte("layer"))
	kept := a.Put("app", imagestest.Image(t, layer, nil), "1")
	deleted := a.Put("old", imagestest.Image(t, layer, nil), "1")
	require.NoError(t, imagestest.DeleteManifest(ctx, a, "old", deleted.Digest, ""))
	const listed, revoked = "1111111111111111", "2222222222222222"
	for _, id := range []string{listed, revoked} {
		require.NoError(t, a.DB().Records().Save(ctx, "token:"+id, fmt.Appendf(nil, `{"hash":%q}`, id)))
	}
	require.NoError(t, a.DB().Records().Append(ctx, db.RevocationsList, format.Add(revoked, 1)))

	for range 2 { // A repair covers no later loss.
		a.Groups.RemoveListEntries(db.BlobBackrefList(layer.Digest), "app")
		a.Groups.RemoveListEntries(db.TagsList("app"), "1")
		a.Advance(time.Second)
		loss := a.Now
		opt := *a.DB().Options()
		a.Store = imagestest.Open(t, a.Groups, store.Options{Now: opt.Now, LastLoss: func() time.Time { return loss }}, opt)
		a.Fsck(false)
		a.Fsck(true, func(opt *integrity.Options) { opt.ResumeFrom = "z\n" })
		_, err := gc.New(a.Store, gc.Options{}).Run(ctx, gc.RunOptions{Now: true})
		require.ErrorIs(t, err, store.ErrLossPending)

		a.Fsck(true)
		imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
		imagestest.RequireComplete(t, a.Store, "app", kept)
		require.Equal(t, []string{"1"}, imagestest.TagsOf(t, a.Store, "app"))
	}
	tokens, err := a.DB().Records().List(ctx, db.TokensList)
	require.NoError(t, err)
	require.True(t, tokens.Has(listed))
	rec, err := a.DB().Records().Read(ctx, "token:"+revoked)
	require.NoError(t, err)
	require.False(t, rec.Exists())
}
