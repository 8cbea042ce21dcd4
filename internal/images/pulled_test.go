package images_test

import (
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Pulls are stored by the day, however many there are, and a pull of a child
// keeps the tag of its index.
func TestPullsAreStoredByTheDay(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	child := imagestest.PutImage(t, a.Store, "r", 1)
	imagestest.PutIndex(t, a.Store, "r", "index", child)
	writes := 0
	a.Groups.Count = func(op, _ string) {
		if op == "write" {
			writes++
		}
	}
	for range 1000 {
		a.Pulled("r", child.Digest)
		require.NoError(t, a.StorePulls(t.Context()))
	}
	require.LessOrEqual(t, writes, 2, "a day has one, or two around midnight")
	for i := range images.MaxPulled + 100 {
		a.KeepPulls() // nothing stores them
		a.Pulled("r", digest.FromString(fmt.Sprint(i)))
	}
	require.Equal(t, images.MaxPulled, a.KeepPulls())
	a.ForgetPulls()

	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "pulled", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"*"}, Pulled: 10 * imagestest.Day}}})
	a.Advance(9 * imagestest.Day)
	require.Empty(t, a.Retain())
	a.Advance(9 * imagestest.Day)
	require.Equal(t, []string{"index"}, a.Retain())
}
