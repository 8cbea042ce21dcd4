package images_test

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func push(t *testing.T, s *images.Store, repository string, content []byte) error {
	t.Helper()
	_, err := s.PutBlob(t.Context(), repository, bytes.NewReader(content), digest.FromBytes(content), "")
	return err
}

func TestQuotaOfARepository(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Quota(policy.Quota{Name: "small", Repositories: policy.Patterns{"team/*"}, Bytes: 10_000})})
		require.NoError(t, push(t, s, "team/a", imagestest.Random(6000, 1)))
		require.NoError(t, push(t, s, "team/a", imagestest.Random(6000, 1)), "each blob counts once")
		require.NoError(t, push(t, s, "team/b", imagestest.Random(6000, 2)), "each repository has its own")
		require.NoError(t, push(t, s, "other", imagestest.Random(60000, 3)))
		err := push(t, s, "team/a", imagestest.Random(6000, 2))
		var rule *db.PolicyError
		require.ErrorAs(t, err, &rule)
		require.ErrorIs(t, err, db.ErrDenied)
		require.ErrorContains(t, err, `rule "small": quota exceeded for team/a: 5.9 KiB of 9.8 KiB are used, and this push needs 5.9 KiB more; `+
			`5.9 KiB belong to unfinished pushes`)
		_, err = s.Mount(t.Context(), "team/a", "team/b", digest.FromBytes(imagestest.Random(6000, 2)), "")
		require.ErrorAs(t, err, &rule, "a mount counts as a push")
		_, err = s.Blob(t.Context(), "team/a", digest.FromBytes(imagestest.Random(6000, 2)))
		require.ErrorIs(t, err, images.ErrBlobUnknown)
		require.NoError(t, push(t, s, "team/a", imagestest.Random(4000, 4)), "a refused push uses no quota")
		require.NoError(t, s.DeleteBlob(t.Context(), "team/a", digest.FromBytes(imagestest.Random(6000, 1))))
		require.NoError(t, push(t, s, "team/a", imagestest.Random(6000, 2)), "a deletion frees quota")
	})
}

// A prefix quota is shared by all repositories under the prefix, and includes the size of
// manifests.
func TestQuotaOfAPrefix(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Rules: imagestest.Quota(policy.Quota{Name: "team", Prefix: "team", Bytes: 10_000, Tags: 3})})
	m := imagestest.PutImage(t, s, "team/a", 1, "v1", "v2")
	imagestest.PutImage(t, s, "team/b", 1) // the same blobs
	imagestest.PutImage(t, s, "teams", 2, "v1", "v2", "v3", "v4")
	_, err := s.PutManifest(t.Context(), "team/b", images.PutManifest{Content: m.Content, Tags: []string{"v1", "v2"}})
	require.EqualError(t, err, `rule "team": quota exceeded for team/: 2 of 3 tags are used, and this push needs 2 more; delete tags`)
	_, _, err = s.Tags(t.Context(), "team/b", "", 10)
	require.NoError(t, err)
	_, err = s.Tag(t.Context(), "team/b", "v1")
	require.ErrorIs(t, err, images.ErrTagUnknown)
	imagestest.Put(t, s, "team/b", m.Content, "v1")
	_, err = s.PutManifest(t.Context(), "team/b", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
	require.NoError(t, err, "the same again is not more")
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "team/a", "v2", ""))
	imagestest.Put(t, s, "team/b", m.Content, "v9")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "team/a", m.Digest, ""))
	imagestest.Put(t, s, "team/a", m.Content, "v1")
	require.ErrorContains(t, push(t, s, "team/c", imagestest.Random(9000, 3)), "rule \"team\"")
	require.NoError(t, push(t, s, "team/c", imagestest.Random(8000, 3)))
}

// A quota includes content that was pushed before the quota was configured. It does not include
// ledger entries left by a crash, or content that was removed while the quota was disabled.
func TestQuotaCountsExistingContent(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	old := imagestest.PutImage(t, a.Store, "team/a", 1, "v1") // 1100 bytes and the manifest
	imagestest.PutImage(t, a.Store, "team/b", 2, "v1")
	rules := imagestest.Quota(policy.Quota{Name: "team", Prefix: "team", Bytes: 5000, Tags: 3})
	a.DB().SetRules(rules)
	require.ErrorContains(t, push(t, a.Store, "team/c", imagestest.Random(2500, 3)), "of 4.9 KiB are used")
	require.NoError(t, push(t, a.Store, "team/c", imagestest.Random(500, 3)))
	a.DB().SetRules(nil)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "team/a", old.Digest, ""))
	a.Pass(imagestest.Long)
	a.DB().SetRules(rules)
	require.NoError(t, push(t, a.Store, "team/c", imagestest.Random(2500, 3)))
	// Simulate a claim by a client that crashed.
	_, err := a.DB().Claim(t.Context(), "team/c", db.QuotaItem{Kind: db.ItemTag, Repository: "team/c", Tag: "x"}, db.QuotaItem{Kind: db.ItemTag, Repository: "team/c", Tag: "y"})
	require.NoError(t, err)
	m := imagestest.PutImage(t, a.Store, "other", 9)
	for _, d := range []uint64{9, 1_000_009} {
		size := 100
		if d > 1_000_000 {
			size = 1000
		}
		_, err := a.Mount(t.Context(), "team/c", "other", digest.FromBytes(imagestest.Random(size, d)), "")
		if errors.Is(err, db.ErrDenied) {
			a.DB().SetRules(imagestest.Quota(policy.Quota{Name: "team", Prefix: "team", Bytes: 50_000, Tags: 3}))
			_, err = a.Mount(t.Context(), "team/c", "other", digest.FromBytes(imagestest.Random(size, d)), "")
		}
		require.NoError(t, err)
	}
	_, err = a.PutManifest(t.Context(), "team/c", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
	require.ErrorIs(t, err, db.ErrDenied)
	a.Mu.Lock()
	a.Now = a.Now.Add(3 * time.Hour)
	a.Mu.Unlock()
	imagestest.Put(t, a.Store, "team/c", m.Content, "v1")
}

// Fifty clients push concurrently through two registries, under a quota that has room for only a
// few of the pushes. The quota is never exceeded, and at least one push succeeds.
func TestRaceForAQuota(t *testing.T) {
	for _, groups := range []*imagestest.MemStore{imagestest.NewMemStore(1), imagestest.NewMemStore(1, 2, 3)} {
		rules := &policy.Rules{Quotas: []policy.Quota{
			{Name: "bytes", Prefix: "team", Bytes: 10_500},
			{Name: "tags", Repositories: policy.Patterns{"images"}, Tags: 5},
		}}
		stores := []*images.Store{imagestest.NewStore(t, groups, db.Options{Rules: rules}), imagestest.NewStore(t, groups, db.Options{Rules: rules})}
		m := imagestest.PutImage(t, stores[0], "images", 1, "v0")
		var mu sync.Mutex
		var running sync.WaitGroup
		blobs, tags := 0, 1
		for i := range 50 {
			s := stores[i%2]
			running.Go(func() {
				err := push(t, s, fmt.Sprint("team/", i%7), imagestest.Random(1000, uint64(i)))
				if err != nil && !errors.Is(err, db.ErrDenied) {
					t.Error(err)
				}
				_, tagged := s.PutManifest(t.Context(), "images", images.PutManifest{Content: m.Content, Tags: []string{fmt.Sprint("t", i)}})
				if tagged != nil && !errors.Is(tagged, db.ErrDenied) {
					t.Error(tagged)
				}
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					blobs++
				}
				if tagged == nil {
					tags++
				}
			})
		}
		running.Wait()
		require.LessOrEqual(t, blobs, 10)
		require.LessOrEqual(t, tags, 5)
		there := 0
		for i := range 50 {
			if _, err := stores[1].Blob(t.Context(), fmt.Sprint("team/", i%7), digest.FromBytes(imagestest.Random(1000, uint64(i)))); err == nil {
				there++
			}
		}
		require.Equal(t, blobs, there)
		list, _, err := stores[1].Tags(t.Context(), "images", "", 100)
		require.NoError(t, err)
		require.Len(t, list, tags)
		// The remaining quota can still be used.
		for i := 100; blobs < 10; i++ {
			require.NoError(t, push(t, stores[0], "team/x", imagestest.Random(1000, uint64(i))))
			blobs++
		}
		require.ErrorIs(t, push(t, stores[0], "team/x", imagestest.Random(1000, 99)), db.ErrDenied)
	}
}

// Regression test: a ledger was reconciled with the records while a tag was in the tag list but its
// record was not yet written. The reconciliation dropped the tag from the ledger permanently,
// because the tag's ledger entry has the same timestamp as the tag.
func TestQuotaCountsPushInProgress(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Rules: imagestest.Quota(policy.Quota{Name: "few", Repositories: policy.Patterns{"r"}, Tags: 5})})
	scope := &s.DB().Rules().Scopes("r")[0]
	ts := s.DB().Records().Now()
	require.NoError(t, s.DB().Records().Append(t.Context(), db.TagsList("r"), format.Add("v1", ts)))
	require.NoError(t, s.DB().Records().Append(t.Context(), db.CatalogList, format.Add("r", ts)))
	c, err := s.DB().Claim(t.Context(), "r", db.QuotaItem{Kind: db.ItemTag, Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	require.NoError(t, s.DB().Reconcile(t.Context(), scope))
	require.NoError(t, c.Confirm(t.Context(), func(*db.QuotaItem) format.Timestamp { return ts }))
	ledger, err := s.DB().Records().List(t.Context(), db.LedgerList(scope))
	require.NoError(t, err)
	require.EqualValues(t, 1, imagestest.CountLedger(ledger, func(_, _ string) bool { return true }).Tags)
}

// Regression test: several clients set the same new tag when the tag quota was full. Each saw the
// other clients' claims, assumed that the tag was already counted, and set it.
func TestQuotaWithConcurrentClaimsOfOneTag(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Rules: imagestest.Quota(policy.Quota{Name: "few", Repositories: policy.Patterns{"r"}, Tags: 1})})
	m := imagestest.PutImage(t, s, "r", 1, "old")
	other := db.QuotaItem{Kind: db.ItemTag, Repository: "r", Tag: "new"}
	scope := &s.DB().Rules().Scopes("r")[0]
	require.NoError(t, s.DB().Records().Append(t.Context(), db.LedgerList(scope), format.Add(other.Entry()+db.ClaimSeparator+"other", s.DB().Records().Now())))
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"new"}})
	require.ErrorIs(t, err, db.ErrDenied)
	_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"old"}})
	require.NoError(t, err, "an existing tag does not count again")
}

// Content pushed while a quota is disabled is counted once the quota is enabled again. This is a
// regression test: a ledger that had been backfilled once used to be considered complete forever.
func TestQuotaThatWasLifted(t *testing.T) {
	rules := imagestest.Quota(policy.Quota{Name: "small", Prefix: "team", Bytes: 5000, Tags: 3})
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Rules: rules})
	imagestest.PutImage(t, s, "team/a", 1, "v1")
	s.DB().SetRules(nil)
	imagestest.PutImage(t, s, "team/a", 2, "v2")
	imagestest.PutImage(t, s, "team/b", 3, "v3")
	s.DB().SetRules(imagestest.Quota(rules.Quotas[0]))
	require.ErrorIs(t, push(t, s, "team/a", imagestest.Random(2500, 4)), db.ErrDenied)
	m := imagestest.PutImage(t, s, "other", 1)
	_, err := s.Mount(t.Context(), "team/b", "team/a", digest.FromBytes(imagestest.Random(100, 1)), "")
	require.NoError(t, err)
	_, err = s.PutManifest(t.Context(), "team/a", images.PutManifest{Content: m.Content, Tags: []string{"v4"}})
	require.ErrorIs(t, err, db.ErrDenied)
}

func FuzzThing(f *testing.F) {
	for _, t := range []db.QuotaItem{
		{Kind: db.ItemBlob, Repository: "a/b", Digest: digest.FromString("x")},
		{Kind: db.ItemManifest, Repository: "a", Digest: digest.SHA512.FromString("x")},
		{Kind: db.ItemTag, Repository: "a/b", Tag: "v1"},
	} {
		f.Add(t.Entry())
		f.Add(t.Entry() + db.ClaimSeparator + "abc")
	}
	f.Add("b\x05")
	f.Fuzz(func(t *testing.T, name string) {
		got, id, ok := db.ParseItem(name)
		key := db.CountKey(name)
		require.True(t, len(key) <= len(name))
		if name != "" {
			_ = db.ClaimID(name)
		}
		if !ok {
			return
		}
		again, sameID, ok := db.ParseItem(got.Entry() + db.ClaimSeparator + id)
		if ok && id != "" {
			require.Equal(t, got, again)
			require.Equal(t, id, sameID)
			require.Equal(t, id, db.ClaimID(got.Entry()+db.ClaimSeparator+id))
		}
	})
}

// If a PUT is refused after it has stored content, the quota counts that content as stored, so
// deleting the content frees quota immediately. A manifest that a quota has refused does not
// prevent the deletion of its blobs.
func TestQuotaAfterARefusal(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	rules := imagestest.Quota(policy.Quota{Name: "few", Repositories: policy.Patterns{"r"}, Bytes: 4000, Tags: 1})
	both := *rules
	both.Immutable = imagestest.Releases.Immutable
	s.DB().SetRules(&both)
	imagestest.Put(t, s, "r", first.Content, "v1")
	_, err := s.DB().Records().Decide(t.Context(), db.BallotKey("r", "v1"), []byte(first.Digest))
	require.NoError(t, err)
	s.DB().SetRules(rules)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", first.Digest, ""))
	s.DB().SetRules(&both)

	config := imagestest.PutBlob(t, s, "r", imagestest.Random(1000, 2))
	refused := imagestest.Image(t, config, nil)
	_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: refused, Tags: []string{"v1"}})
	require.ErrorIs(t, err, db.ErrDenied, "it was decided")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", digest.FromBytes(refused), ""))
	require.NoError(t, s.DeleteBlob(t.Context(), "r", config.Digest))
	scope := &s.DB().Rules().Scopes("r")[0]
	ledger, err := s.DB().Records().List(t.Context(), db.LedgerList(scope))
	require.NoError(t, err)
	for e := range ledger.All() {
		require.Empty(t, db.ClaimID(e.Name), "a claim stays")
	}

	config = imagestest.PutBlob(t, s, "r", imagestest.Random(500, 3))
	_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, nil), Tags: []string{"a", "b"}})
	require.ErrorIs(t, err, db.ErrDenied, "too many tags")
	require.NoError(t, s.DeleteBlob(t.Context(), "r", config.Digest))
}

// An undelete that the quota refuses must not restore any blobs. The model test once found a case
// where a separately deleted layer was restored without being counted in the quota.
func TestRefusedUndeleteTakesNoRoom(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{Rules: imagestest.Quota(policy.Quota{Name: "small", Repositories: policy.Patterns{"r"}, Bytes: 3000})})
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	layer := digest.FromBytes(imagestest.Random(1000, 1_000_001))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
	require.NoError(t, s.DeleteBlob(t.Context(), "r", layer))
	require.NoError(t, push(t, s, "r", imagestest.Random(2500, 2)))
	_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.ErrorIs(t, err, db.ErrDenied)
	require.Regexp(t, `this restoration needs [^;]+; ask an administrator to raise the quota$`, err.Error())
	_, err = s.Blob(t.Context(), "r", layer)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
	require.NoError(t, s.DeleteBlob(t.Context(), "r", digest.FromBytes(imagestest.Random(2500, 2))))
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	imagestest.RequireComplete(t, s, "r", m)
}

func TestUndoAboveAByteQuotaObeysOnlyTheTagQuota(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	second := imagestest.PutImage(t, s, "r", 2, "v2")
	s.SetRules(imagestest.Quota(policy.Quota{Name: "small", Repositories: policy.Patterns{"r"}, Bytes: 100, Tags: 1}))
	require.ErrorIs(t, push(t, s, "r", []byte("more")), db.ErrDenied)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", first.Digest, ""))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", second.Digest, ""))
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: first.Content, Tags: []string{"v1"}})
	require.ErrorIs(t, err, db.ErrDenied, "a push is not an undo")
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	imagestest.RequireComplete(t, s, "r", first)
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v2"})
	require.ErrorContains(t, err, "1 of 1 tags are used, and this restoration needs 1 more")
}
