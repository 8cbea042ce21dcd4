package follow_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

func TestFailoverAndFailback(t *testing.T) {
	first, second := twoSites(t)
	ctx := t.Context()
	first.pushMany("app", 2)
	first.push("only/here", "v1")
	f := second.follow(first, func(o *follow.Options) { o.Repositories = []string{"app"} })
	pass(t, f)
	first.push("app", "unreplicated")
	back := first.follow(second)
	changed, _, err := back.Failback(ctx, follow.Selection{})
	require.NoError(t, err)
	require.Empty(t, changed, "both sites would refuse pushes")

	changed, err = follow.Promote(ctx, second.Store, "hq", follow.Selection{})
	require.NoError(t, err)
	require.Equal(t, []string{"app"}, changed)
	moved := second.push("app", "v0")
	require.Zero(t, pass(t, f).Repositories)
	require.Len(t, second.tags(), 2)
	require.Contains(t, told(back.Pass(ctx)), "app it has local images")

	changed, _, err = back.Failback(ctx, follow.Selection{})
	require.NoError(t, err)
	require.Equal(t, []string{"app"}, changed)
	require.Contains(t, told(back.Pass(ctx)), "app:unreplicated it was pushed here, and the push did not reach the source")
	require.Len(t, first.tags(), 4)
	require.Equal(t, moved.Digest, first.tags()["app:v0"])
}

// After a failover, clients push to the promoted site. If the old source returns with a repository
// that the promoted site has never seen, following that repository would make the promoted site
// refuse these pushes.
func TestPromotedSiteFollowsNoNewRepository(t *testing.T) {
	first, second := twoSites(t)
	ctx := t.Context()
	first.push("a", "v1")
	first.push("b", "v1")
	f := second.follow(first)
	pass(t, f)
	promote := func(repositories ...string) {
		_, err := follow.Promote(ctx, second.Store, "hq", follow.Selection{Repositories: repositories})
		require.NoError(t, err)
	}

	promote("a")
	first.push("c", "v1")
	require.Equal(t, 2, pass(t, f).Repositories, "only one repository was promoted")

	promote()
	first.push("d", "v1")
	first.push("e", "v1")
	for _, f := range []*follow.Follower{f, second.follow(first)} {
		status := pass(t, f)
		require.Zero(t, status.Repositories)
		require.Contains(t, told(status), "copies nothing from the source")
	}
	second.push("d", "v2")
	require.ElementsMatch(t, []string{"a:v1", "b:v1", "c:v1", "d:v2"}, slices.Collect(maps.Keys(second.tags())))

	_, _, err := f.Failback(ctx, follow.Selection{Repositories: []string{"a"}})
	require.NoError(t, err)
	f.Pass(ctx)
	require.Contains(t, second.tags(), "e:v1")
}

func TestFailbackNamesRepositoriesThatSourceLacks(t *testing.T) {
	first, second := twoSites(t)
	ctx := t.Context()
	deleted := first.push("shop/deleted", "v1")
	first.push("shop/app", "v1")
	first.push("unselected", "v1")
	selectShop := func(o *follow.Options) { o.Repositories = []string{"shop/**"} }
	pass(t, second.follow(first, selectShop))
	first.push("shop/unreplicated", "v1")
	_, err := follow.Promote(ctx, second.Store, "hq", follow.Selection{})
	require.NoError(t, err)
	require.NoError(t, imagestest.DeleteManifest(ctx, second, "shop/deleted", deleted.Digest, ""))

	back := first.follow(second, selectShop)
	changed, localOnly, err := back.Failback(ctx, follow.Selection{})
	require.NoError(t, err)
	require.Equal(t, []string{"shop/app"}, changed)
	require.Equal(t, []string{"shop/deleted", "shop/unreplicated"}, localOnly)

	_, localOnly, err = back.Failback(ctx, follow.Selection{Repositories: []string{"shop/un*"}})
	require.NoError(t, err)
	require.Equal(t, []string{"shop/unreplicated"}, localOnly)
}

func TestPromotedSiteTakesTheAddressOfItsSource(t *testing.T) {
	first, second := twoSites(t)
	ctx := t.Context()
	first.push("a", "v1")
	first.push("b", "v1")
	pass(t, second.follow(first))
	f := second.follow(second)

	_, err := follow.Promote(ctx, second.Store, "hq", follow.Selection{Repositories: []string{"a"}})
	require.NoError(t, err)
	require.Contains(t, f.Pass(ctx).Error, "this registry itself", "the other repository is no longer updated")

	_, err = follow.Promote(ctx, second.Store, "hq", follow.Selection{})
	require.NoError(t, err)
	status := pass(t, f)
	require.Equal(t, 2, status.Promoted)
	require.False(t, status.Synced.IsZero())
	require.Empty(t, follow.Problems(status, true))
	_, _, err = f.Failback(ctx, follow.Selection{})
	require.ErrorContains(t, err, "this registry itself")
}

func TestRegistryDoesNotFollowItself(t *testing.T) {
	original, clone := twoSites(t)
	original.push("app", "v1")
	_, _, err := original.follow(original).Failback(t.Context(), follow.Selection{})
	require.ErrorContains(t, err, "this registry itself")
	original.push("app", "v2")

	clone.mount(original.backup()) // It has the same ID.
	original.push("app", "v3")
	f := clone.follow(original)
	_, _, err = f.Failback(t.Context(), follow.Selection{})
	require.NoError(t, err)
	pass(t, f)
	require.Equal(t, original.tags(), clone.tags())
}
