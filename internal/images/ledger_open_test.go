package images_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	largeScope = 260 // images, which have more than 1,000 entries in a ledger
	teamLedger = "ledger:team/"
)

// slowCatalog delays the reads of the catalog, with which each verification of a ledger begins.
type slowCatalog struct {
	kv.Store
	reads atomic.Int64
}

const catalogDelay = 3 * time.Second

func (s *slowCatalog) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if key == db.CatalogList {
		s.reads.Add(1)
		if err := sleep.For(ctx, catalogDelay); err != nil {
			return kv.Value{}, err
		}
	}
	return s.Store.Read(ctx, group, key, offset, size)
}

func tagQuota(tags int64) *policy.Rules {
	return imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: tags})
}

// claimTag reserves and releases a tag, with a deadline that is too short for a verification.
func claimTag(t *testing.T, s *images.Store) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), catalogDelay/3)
	defer cancel()
	claim, err := s.DB().Claim(ctx, "team/a", db.QuotaItem{Kind: db.ItemTag, Repository: "team/a", Tag: "new"})
	require.NoError(t, claim.Withdraw(ctx))
	return err
}

func TestWhenPushesWaitForAVerification(t *testing.T) {
	longtest.Skip(t)
	for _, ids := range [][]uint32{{1}, {1, 2, 3}} {
		synctest.Test(t, func(t *testing.T) {
			groups := imagestest.NewMemStore(ids...)
			unlimited := imagestest.NewStore(t, groups, db.Options{})
			for i := range uint64(largeScope) {
				imagestest.PutImage(t, unlimited, "team/a", i, fmt.Sprint("v", i))
			}
			slow := &slowCatalog{Store: groups}
			s := imagestest.NewStore(t, slow, db.Options{Rules: tagQuota(largeScope + 1)})
			requireWait := func(after string) {
				require.ErrorIs(t, claimTag(t, s), store.ErrLoading, after)
				time.Sleep(time.Minute)
				require.NoError(t, claimTag(t, s), after)
				counted, err := db.NewLedgers(s.Records(), nil).Used(t.Context(), teamLedger)
				require.NoError(t, err)
				require.EqualValues(t, largeScope, counted.Tags, after)
				time.Sleep(time.Minute)
			}
			requireWait("a start")

			rewriteLedger(t, groups, func(log []byte) []byte {
				return format.CompactedList(log, func(string, format.Timestamp) bool { return true })
			})
			require.NoError(t, claimTag(t, s), "a compaction loses nothing")
			time.Sleep(time.Minute)
			groups.LoseAll(teamLedger)
			requireWait("a loss")
			rewriteLedger(t, groups, func(log []byte) []byte { return append(log[:1000:1000], log[9000:]...) })
			requireWait("damage that spares the fence")
			s.SetRules(nil)
			s.SetRules(tagQuota(largeScope + 1))
			requireWait("a reload")

			imagestest.PutImage(t, unlimited, "team/b", largeScope, "uncounted")
			time.Sleep(time.Hour)
			require.NoError(t, claimTag(t, s), "the repetition runs in the background")
			time.Sleep(time.Minute)
			require.ErrorIs(t, claimTag(t, s), db.ErrDenied)

			s = imagestest.NewStore(t, slow, db.Options{Rules: tagQuota(largeScope + 1)})
			for _, id := range ids {
				groups.Stop(id)
			}
			defer startPreloading(t, s)()
			for _, id := range ids {
				groups.Start(id)
			}
			time.Sleep(time.Minute)
			require.ErrorIs(t, claimTag(t, s), db.ErrDenied, "preloaded once the storage was available")
			s.SetRules(tagQuota(largeScope + 2))
			time.Sleep(time.Minute)
			require.NoError(t, claimTag(t, s), "preloaded after a reload")
			slow.reads.Store(0)
			time.Sleep(48 * time.Hour)
			require.Zero(t, slow.reads.Load(), "an idle registry verifies nothing")
		})
	}
}

func rewriteLedger(t *testing.T, groups kv.Store, change func([]byte) []byte) {
	t.Helper()
	for _, id := range groups.Groups() {
		v, err := groups.Read(t.Context(), id, teamLedger, 0, 1<<20)
		require.NoError(t, err)
		changed := change(v.Data)
		require.Less(t, len(changed), len(v.Data))
		require.NoError(t, groups.Write(t.Context(), id, teamLedger, kv.Write{Data: [][]byte{changed}, Flags: format.FlagsList}))
	}
}

func startPreloading(t *testing.T, s *images.Store) (stop func()) {
	t.Helper()
	stop = loop.Start(t.Context(), func(ctx context.Context) { s.DB().PreloadLedgers(ctx, func() bool { return true }) })
	time.Sleep(time.Minute)
	return stop
}

// Only an empty store can be restored.
func TestPreloadingLeavesAnEmptyStoreEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := imagestest.NewMemStore(1)
		s := imagestest.NewStore(t, groups, db.Options{Rules: tagQuota(1)})
		before := groups.Values()
		defer startPreloading(t, s)()
		require.Equal(t, before, groups.Values())
	})
}
