package follow_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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

// withoutRanks answers like 1764a646, which reports no rank for a converted tag.
func withoutRanks(w http.ResponseWriter, r *http.Request, registry http.Handler) {
	answer := httptest.NewRecorder()
	r.Header.Del("Accept-Encoding")
	registry.ServeHTTP(answer, r)
	maps.Copy(w.Header(), answer.Header())
	body := regexp.MustCompile(`,"rank":"[^"]*"`).ReplaceAll(answer.Body.Bytes(), nil)
	if len(body) < answer.Body.Len() {
		w.Header().Del("Content-Length")
	}
	w.WriteHeader(answer.Code)
	w.Write(body)
}

func TestFollowersLearnTheOrderOfConvertedTags(t *testing.T) {
	source, second := twoSites(t)
	third := newSite(t, source.clock, false)
	for age, tag := range []string{"v4", "v3", "v2", "v1"} {
		state := db.TagChange{Digest: source.push("app").Digest, Set: source.clock.now().Add(-time.Duration(age+1) * time.Hour)}
		require.NoError(t, source.AdoptTag(t.Context(), "app", tag, []db.TagChange{state}))
	}
	source.intercept(withoutRanks)
	pass(t, second.follow(source))
	chained := third.follow(second)
	pass(t, chained)

	source.intercept(nil)
	restarted := second.follow(source)
	pass(t, restarted)
	pass(t, chained)

	// The correction is written once, and does not count as a local change.
	corrected, err := second.Fingerprints(t.Context(), []string{"app"})
	require.NoError(t, err)
	require.Empty(t, pass(t, restarted).Details)
	later, err := second.Fingerprints(t.Context(), []string{"app"})
	require.NoError(t, err)
	require.Equal(t, corrected[0].Fingerprint, later[0].Fingerprint)

	source.clock.advance(25 * time.Hour)
	for _, s := range []*site{second, third} {
		s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "two", Repositories: []string{"**"}, Tags: []string{"*"}, Newest: 2}}})
		require.NoError(t, gc.New(s.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
		require.ElementsMatch(t, []string{"v3", "v4"}, imagestest.TagsOf(t, s.Store, "app"))
	}
}
