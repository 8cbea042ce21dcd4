package images_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// readMeter counts the reads of a store.
type readMeter struct {
	kv.Store
	reads, bytes atomic.Int64
}

func (m *readMeter) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := m.Store.Read(ctx, group, key, offset, size)
	m.reads.Add(1)
	if key != db.CatalogList { // it grows if it does not fit into a tiny cache
		m.bytes.Add(int64(len(v.Data)))
	}
	return v, err
}

// Pushes, refusals, and reports of the usage read no more under a quota with ten times as many
// images, even if other lists keep displacing each other from the cache.
func TestQuotaCostDoesNotGrow(t *testing.T) {
	longtest.Skip(t)
	bytesRead := func(stored int) (bytes int64) {
		synctest.Test(t, func(t *testing.T) {
			meter := &readMeter{Store: imagestest.NewMemStore(1)}
			s := imagestest.Open(t, meter, store.Options{ListMemory: 64 << 10}, db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: int64(stored + 1)})})
			for i := range stored {
				imagestest.PutImage(t, s, "team/old", uint64(i), fmt.Sprint("v", i))
			}
			for round := range uint64(2) { // only the first refusal reconciles the ledger
				imagestest.TagsOf(t, s, "team/old")
				meter.bytes.Store(0)
				m := imagestest.PutImage(t, s, "team/new", 5000+round, "latest")
				_, err := s.PutManifest(t.Context(), "team/new", images.PutManifest{Content: m.Content, Tags: []string{"refused"}})
				var refused *db.PolicyError
				require.ErrorAs(t, err, &refused)
				require.Equal(t, "team/", refused.Scope)
				require.EqualValues(t, stored+1, quotaUsed(t, s).Tags)
			}
			bytes = meter.bytes.Load()
		})
		return bytes
	}
	require.Less(t, bytesRead(300), bytesRead(30)*3/2)
}

// A manifest adds nothing to a ledger for the layers that already count.
func TestLayersAreClaimedOnce(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: 9})})
	m := imagestest.PutImage(t, s, "team/a", 1, "v1")
	imagestest.Put(t, s, "team/a", m.Content, "latest")
	claims := 0
	_, _, err := s.DB().Records().EachEntry(t.Context(), "ledger:team/", func(e format.ListEntry) {
		if item, id, _ := db.ParseItem(e.Name); item.Kind == db.ItemBlob && id != "" && !e.Dropped() {
			claims++
		}
	})
	require.NoError(t, err)
	require.LessOrEqual(t, claims, 3, "the two uploads, and the last one again if its entry was not read yet")
	require.Positive(t, claims)
}

// interruptedClaim calls interrupt once, before the next write to a ledger.
type interruptedClaim struct {
	kv.Store
	interrupt func()
}

func (s *interruptedClaim) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if key == "ledger:team/" && s.interrupt != nil {
		s.interrupt()
		s.interrupt = nil
	}
	return s.Store.Write(ctx, group, key, w)
}

// A layer counts even if it is deleted, and pushed without the quota, just after the push of a
// manifest has found that it needs no claim.
func TestRelinkedLayerCounts(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	interrupted := &interruptedClaim{Store: groups}
	limited := db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: 9})}
	s := imagestest.NewStore(t, interrupted, limited)
	layer := imagestest.PutBlob(t, s, "team/a", imagestest.Random(5000, 1))
	config := imagestest.PutBlob(t, s, "team/a", imagestest.Random(100, 2))
	interrupted.interrupt = func() {
		require.NoError(t, imagestest.NewStore(t, groups, limited).DeleteBlob(t.Context(), "team/a", layer.Digest))
		imagestest.PutBlob(t, imagestest.NewStore(t, groups, db.Options{}), "team/a", imagestest.Random(5000, 1))
	}
	manifest := imagestest.Image(t, config, nil, layer)
	imagestest.Put(t, s, "team/a", manifest)
	require.Nil(t, interrupted.interrupt)
	require.EqualValues(t, 5100+len(manifest), quotaUsed(t, s).Bytes)
}

// unreadableKey fails all reads of one key.
type unreadableKey struct {
	kv.Store
	key string
}

func (s unreadableKey) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if key == s.key {
		return kv.Value{}, imagestest.ErrDown
	}
	return s.Store.Read(ctx, group, key, offset, size)
}

func TestRecountContinuesAfterAnUnreadableRecord(t *testing.T) {
	groups := unreadableKey{imagestest.NewMemStore(1), format.RecordKey(db.TagKey("team/a", "v0"))}
	s := imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: 9})})
	scope := &s.DB().Rules().Scopes("team")[0]
	for i := range 300 {
		deleted := db.QuotaItem{Kind: db.ItemTag, Repository: "team/a", Tag: fmt.Sprint("v", i)}
		require.NoError(t, s.DB().Records().Append(t.Context(), db.LedgerList(scope), format.Add(deleted.Entry(), 1)))
	}
	require.Error(t, s.DB().Reconcile(t.Context(), scope))
	require.EqualValues(t, 1, quotaUsed(t, s).Tags)
}

func quotaUsed(t *testing.T, s *images.Store) db.Tally {
	t.Helper()
	used, err := s.DB().QuotaUsed(t.Context(), &s.DB().Rules().Scopes("team")[0])
	require.NoError(t, err)
	return used
}

// The pushes of a registry without the quota count at once for a registry that starts later, and
// within an hour for one that keeps running.
func TestQuotaCountsPushesOfOtherRegistries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := imagestest.NewMemStore(1, 2, 3)
		limited := db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Bytes: 5000})}
		running := imagestest.NewStore(t, groups, limited)
		unlimited := imagestest.NewStore(t, groups, db.Options{})
		imagestest.PutImage(t, running, "team/a", 1, "v1")
		one := quotaUsed(t, running)

		imagestest.PutImage(t, unlimited, "team/a", 2, "v2")
		restarted := imagestest.NewStore(t, groups, limited)
		require.Equal(t, db.Tally{Bytes: 2 * one.Bytes, Tags: 2}, quotaUsed(t, restarted))
		require.ErrorIs(t, push(t, restarted, "team/a", imagestest.Random(2500, 9)), db.ErrDenied)
		require.Equal(t, quotaUsed(t, restarted), quotaUsed(t, running))

		imagestest.PutImage(t, unlimited, "team/b", 3)
		time.Sleep(time.Hour)
		require.ErrorIs(t, push(t, running, "team/a", imagestest.Random(1000, 9)), db.ErrDenied)
		require.Equal(t, db.Tally{Bytes: 3 * one.Bytes, Tags: 2}, quotaUsed(t, running))
	})
}

// After a restart, a large ledger is verified without reading the images. It still stops counting
// the images that were deleted without the quota.
func TestLargeQuotaAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stored = 300
		meter := &readMeter{Store: imagestest.NewMemStore(1)}
		limited := db.Options{Rules: imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: stored})}
		s := imagestest.NewStore(t, meter, limited)
		for i := range uint64(stored) {
			imagestest.PutImage(t, s, "team/a", i, fmt.Sprint("v", i))
		}
		require.NoError(t, imagestest.DeleteTag(t.Context(), imagestest.NewStore(t, meter, db.Options{}), "team/a", "v0", ""))

		s = imagestest.NewStore(t, meter, limited)
		meter.reads.Store(0)
		require.NoError(t, push(t, s, "team/a", []byte("layer")))
		require.Less(t, meter.reads.Load(), int64(20))
		imagestest.PutImage(t, s, "team/a", stored, "new")
		require.EqualValues(t, stored, quotaUsed(t, s).Tags)
	})
}
