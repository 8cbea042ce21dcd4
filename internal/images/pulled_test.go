package images_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Pull times are stored at most once a day. Pulling a child manifest counts as a pull of the tag
// that points to the child's index.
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
		a.KeepPulls() // keep the pulls in memory
		a.Pulled("r", digest.FromString(fmt.Sprint(i)))
	}
	require.Equal(t, images.MaxPulled, a.KeepPulls())
	a.ResetPulls()

	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "pulled", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"*"}, Pulled: 10 * imagestest.Day}}})
	a.Advance(9 * imagestest.Day)
	require.Empty(t, a.Retain())
	a.Advance(9 * imagestest.Day)
	require.Equal(t, []string{"index"}, a.Retain())
}

// A pull stays visible while StorePulls is writing it, and a second call does not claim that the
// pull is stored.
func TestPullThatIsBeingStored(t *testing.T) {
	ctx, groups := t.Context(), imagestest.NewInterrupted(imagestest.NewMemStore(1))
	s := imagestest.NewStore(t, groups, images.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	stored, err := s.DB().Records().List(ctx, db.PulledList("r"))
	require.NoError(t, err)
	s.Pulled("r", m.Digest)
	var last time.Time
	var second error
	groups.Interrupt(0, func() {
		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		second = s.StorePulls(short)
		last, err = s.LastPullIn(ctx, stored, "r", m.Digest)
	})
	require.NoError(t, s.StorePulls(ctx))
	require.NoError(t, err)
	require.NotZero(t, last)
	require.ErrorIs(t, second, context.DeadlineExceeded)
}
