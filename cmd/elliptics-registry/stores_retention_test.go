package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The copies of an earlier version are complete, and retention ranks them as pushes at the time of
// the copy, although the page's writes have timestamps in 1970.
func TestCopiesOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "8aadaea9-copied")
	release := policy.Patterns{"release"}
	require.ElementsMatch(t, []string{"release:command"}, expiredAt(t, dir, want.Archived, policy.Retention{Repositories: release, Newest: 2}))
	require.ElementsMatch(t, []string{"release:command", "release:page"}, expiredAt(t, dir, want.Archived, policy.Retention{Repositories: release, Newest: 1}))
	require.Empty(t, expiredAt(t, dir, want.Archived, policy.Retention{Repositories: release, Pushed: time.Hour}))

	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	require.NotEmpty(t, want.Histories)
	for tag, history := range want.Histories {
		require.JSONEq(t, string(history), clitest.InStore(t, dir, "history", "--json", tag), tag)
	}
	clitest.InStore(t, dir, "fsck", "--digests")
}

// In a repository that an earlier version has promoted, "pulled" counts from the promotion.
func TestPromotionOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "8aadaea9-promoted")
	address, stop := serveStore(t, dir) // A start must not change the time.
	requireAnswers(t, address, want.Answers)
	stop()

	rule := policy.Retention{Repositories: policy.Patterns{"hq/**"}, Pulled: time.Hour}
	require.Empty(t, expiredAt(t, dir, want.Promotion.From.Add(rule.Pulled), rule))
	require.Equal(t, []string{"hq/shop/app:1.0"}, expiredAt(t, dir, want.Promotion.Until.Add(rule.Pulled), rule))
}

// A tag that an earlier version has imported after a rule's deletion keeps the rank of its push,
// and its periods count from the import.
func TestReturnedTagOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "134c493c-returned")
	rule := policy.Retention{Repositories: policy.Patterns{"app"}, Newest: 1, Pushed: time.Hour}
	require.Empty(t, expiredAt(t, dir, want.Return.From.Add(rule.Pushed), rule))
	require.Equal(t, []string{"app:returned"}, expiredAt(t, dir, want.Return.Until.Add(rule.Pushed), rule))

	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	require.JSONEq(t, string(want.Histories["app:returned"]), clitest.InStore(t, dir, "history", "--json", "app:returned"))
	clitest.InStore(t, dir, "fsck", "--digests")
}

// requireImportedRank checks that an imported tag still has the time of its original push.
func requireImportedRank(t *testing.T, dir string, want storeContents) {
	t.Helper()
	if want.OriginalPush == nil {
		return
	}
	listing := registrytest.Decode[struct{ Tags []struct{ Pushed time.Time } }](t, clitest.InStore(t, dir, "ls", "library/imported", "--json"))
	require.Len(t, listing.Tags, 1)
	require.WithinRange(t, listing.Tags[0].Pushed, want.OriginalPush.From.Truncate(time.Second), want.OriginalPush.Until)
}

// expiredAt returns the tags that a rule would delete from the store in dir at the given time,
// including the deferred deletions.
func expiredAt(t *testing.T, dir string, now time.Time, rule policy.Retention) (tags []string) {
	t.Helper()
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	store.DB().Options().Now = func() time.Time { return now }
	rule.Name = "test"
	rule.Tags = policy.Patterns{"*"}
	store.SetRules(&policy.Rules{Retention: []policy.Retention{rule}})
	require.NoError(t, gc.New(store, gc.Options{}).ApplyRetention(t.Context(), true, func(e gc.Expired) {
		tags = append(tags, e.Repository+":"+e.Tag)
	}))
	return tags
}

// requireDigestTag checks that an image with a digest tag is not untagged, and that the store
// still knows that the image has lost its other tag.
func requireDigestTag(t *testing.T, dir string, want storeContents) {
	t.Helper()
	if want.DigestTagged == "" {
		return
	}
	preview := []string{"rm", "library/promoted", "--untagged", "--dry-run", "--json"}
	require.NotContains(t, clitest.InStore(t, dir, preview...), want.DigestTagged)
	require.Contains(t, clitest.InStore(t, dir, append(preview, "--digest-tagged")...), want.DigestTagged)
}
