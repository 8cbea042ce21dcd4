package gc_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestImagesCountAsPulledAtThePromotion(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		a := imagestest.NewRegistry(t, groups)
		a.SetRules(&policy.Rules{Retention: []policy.Retention{
			{Name: "unused", Repositories: policy.Patterns{"*"}, Tags: policy.Patterns{"release"}, Pulled: 30 * imagestest.Day, Untagged: 10 * imagestest.Day},
			{Name: "old", Repositories: policy.Patterns{"*"}, Tags: policy.Patterns{"nightly"}, Pushed: 30 * imagestest.Day},
		}})
		imagestest.PutImage(t, a.Store, "r", 1, "release")
		imagestest.PutImage(t, a.Store, "r", 2, "nightly")
		untagged := imagestest.PutImage(t, a.Store, "r", 3)
		imagestest.PutImage(t, a.Store, "standby", 4, "release")
		imagestest.PutImage(t, a.Store, "standby", 5, "unmatched")
		imagestest.SetPromoted(t, a.Store, "standby", false)
		a.Advance(90 * imagestest.Day)
		imagestest.SetPromoted(t, a.Store, "r", true)
		for _, group := range groups.Order { // A group that has missed the promotion returns.
			groups.Start(group)
		}

		require.Equal(t, []string{"nightly", "release"}, a.Retain())
		require.Equal(t, []string{"unmatched"}, imagestest.TagsOf(t, a.Store, "standby"), "nothing changes before a promotion")
		a.Advance(10*imagestest.Day - time.Minute)
		require.Empty(t, a.Retain())
		a.Advance(2 * time.Minute)
		require.Equal(t, []string{string(untagged.Digest)}, a.Retain())
		a.Advance(20*imagestest.Day - 2*time.Minute)
		require.Empty(t, a.Retain())
		a.Advance(2 * time.Minute)
		require.Equal(t, []string{"release"}, a.Retain())
	})
}

func TestDamagedOwnerMayHideAPromotion(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "unused", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"*"}, Pulled: 2 * imagestest.Day}}})
	imagestest.PutImage(t, a.Store, "r", 1, "release")
	a.Advance(9 * imagestest.Day)
	imagestest.SetPromoted(t, a.Store, "r", true)
	a.Groups.FlipLastBit(db.OwnerKey("r"))
	require.Empty(t, a.Retain())
}

func TestBudgetWaitsTwoDaysAfterAPromotion(t *testing.T) {
	b := newBudgeted(t, 4)
	for i := range 3 {
		b.build("ci/promoted", fmt.Sprint("bp", i))
		b.build("ci/other", fmt.Sprint("bo", i))
	}
	imagestest.SetPromoted(t, b.Store, "ci/promoted", true)
	require.Equal(t, []string{"bo0"}, b.Retain(), "the promoted images displace no others")
	b.Advance(48*time.Hour - time.Minute)
	require.Empty(t, b.Retain())
	b.Advance(2 * time.Minute)
	require.Equal(t, []string{"bp0"}, b.Retain())
}
