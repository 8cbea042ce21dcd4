package follow_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func withRetention(o *follow.Options) { o.Retention = true }

// nextDay advances the clock, and expires the tags that are older than two days.
func (s *site) nextDay() {
	s.clock.advance(25 * time.Hour)
	s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "old", Repositories: []string{"**"}, Tags: []string{"*"}, Pushed: 48 * time.Hour}}})
	require.NoError(s.t, gc.New(s.Store, gc.Options{}).ApplyRetention(s.t.Context(), false, func(gc.Expired) {}))
}

func TestChainOfFollowersStaysInSyncUnderRetention(t *testing.T) {
	longtest.Skip(t)
	source, second := twoSites(t)
	third, guarded := newSite(t, source.clock, false), newSite(t, source.clock, false)
	f := second.follow(source, withRetention, func(o *follow.Options) { o.Repositories = []string{"app/*", "branch/*"} })
	withoutKey := guarded.follow(source)
	for day := range 6 {
		for i := range 6 {
			app := fmt.Sprint("app/", i)
			image := source.push(app, "latest", fmt.Sprint("build", day))
			imagestest.Sign(t, source.Store, app, image, ".sig", lastSeed.Add(1))
			if i <= 3*day {
				source.push(app, "cache")
			}
		}
		if day < 3 {
			source.push(fmt.Sprint("branch/", day), "latest")
		}
		restarted := third.follow(second, withRetention)
		pass(t, f)
		pass(t, restarted)
		source.nextDay()
		pass(t, f)
		pass(t, restarted)
		require.Equal(t, source.tags(), third.tags(), "day %d", day)
		withoutKey.Pass(t.Context())
	}
	require.Equal(t, 6, pass(t, f).Repositories)
	require.Contains(t, told(withoutKey.Status()), "followretention accepts such deletions")
	require.Contains(t, guarded.tags(), "branch/0:latest")
	pass(t, second.follow(source)) // empty repositories are no difference, even without the key
}

func TestRetentionKeepsTheGuardAgainstClients(t *testing.T) {
	source, local := twoSites(t)
	source.pushMany("overwritten", 3)
	deleted := source.push("deleted", "1", "2", "3")
	f := local.follow(source, withRetention)
	pass(t, f)
	source.pushMany("overwritten", 3)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), source, "deleted", deleted.Digest, "test"))
	require.Equal(t, 6, f.Pass(t.Context()).Held)
	local.confirm()
	pass(t, f)
	require.Equal(t, source.tags(), local.tags())
}

// Retention gives a repaired time no place among the newest, so no estimate may look like one.
func TestEstimatedPushTimesDoNotLookRepaired(t *testing.T) {
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		source.pushMany("app", 10)
		pass(t, f)

		local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "nine", Repositories: []string{"**"}, Tags: []string{"*"}, Newest: 9}}})
		local.clock.advance(25 * time.Hour)
		require.NoError(t, gc.New(local.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
		require.Len(t, local.tags(), 9)
	})
}
