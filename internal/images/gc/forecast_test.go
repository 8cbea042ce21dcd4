package gc_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// forecastOf returns the forecast that follows a preview, by name.
func forecastOf(t *testing.T, c *gc.Collector) (byName map[string]gc.Upcoming, dueBytes int64) {
	var previewed []gc.Expired
	require.NoError(t, c.ApplyRetention(t.Context(), true, func(e gc.Expired) { previewed = append(previewed, e) }))
	byName = make(map[string]gc.Upcoming)
	dueBytes, err := c.ForecastRetention(t.Context(), previewed, func(u gc.Upcoming) { byName[u.Name()] = u })
	require.NoError(t, err)
	return byName, dueBytes
}

func TestForecastCountsSharedBytesForTheirLastUser(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1, Pushed: 10 * imagestest.Day}))
	base := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(100_000, 1))
	shared := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(5000, 2))
	push := func(tag string, own int, usesShared bool) *db.Manifest {
		layer := base
		if usesShared {
			layer = shared
		}
		defer a.Advance(4 * imagestest.Day)
		return a.Put("r", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", imagestest.Random(own, uint64(own))), nil, base, layer), tag)
	}
	due := push("due", 100, true)
	a.Advance(3 * imagestest.Day)
	pushed := a.Now
	later := push("later", 200, true)
	push("newest", 300, false)

	forecast, dueBytes := forecastOf(t, gc.New(a.Store, gc.Options{}))
	require.Equal(t, due.Size+100, dueBytes)
	require.Len(t, forecast, 1)
	require.Equal(t, later.Size+200+5000, forecast["r:later"].Bytes)
	require.WithinDuration(t, pushed.Add(10*imagestest.Day), forecast["r:later"].From, time.Second)
	require.False(t, forecast["r:later"].IsUncertain || forecast["r:later"].PullsKeep)
}

func TestForecastIsUncertainWithBudgetsAndOverlappingRules(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	rule := func(repositories string, r policy.Retention) policy.Retention {
		r.Name, r.Repositories, r.Tags = repositories, policy.Patterns{repositories}, policy.Patterns{"*"}
		return r
	}
	a.SetRules(&policy.Rules{TeamRetention: true, Retention: []policy.Retention{
		rule("budget", policy.Retention{Bytes: 1}), rule("shop/both", policy.Retention{Newest: 1, Pushed: 9 * imagestest.Day}),
	}})
	team := &gc.TeamRules{
		Team:  &policy.Team{Name: "shop", Namespace: "shop"},
		Rules: []policy.Retention{rule("shop/*", policy.Retention{Newest: 1, Pushed: 5 * imagestest.Day})},
	}
	for i, tag := range []string{"old", "new"} {
		for _, repository := range []string{"budget", "shop/both", "shop/own"} {
			imagestest.PutImage(t, a.Store, repository, uint64(i), tag)
		}
		a.Advance(time.Hour)
	}
	c := gc.New(a.Store, gc.Options{TeamRules: func(context.Context) ([]*gc.TeamRules, error) { return []*gc.TeamRules{team}, nil }})
	forecast, _ := forecastOf(t, c)
	require.Len(t, forecast, 3)
	require.True(t, forecast["budget:old"].IsUncertain)
	require.True(t, forecast["shop/both:old"].IsUncertain)
	require.False(t, forecast["shop/own:old"].IsUncertain)
	require.WithinDuration(t, a.Now.Add(5*imagestest.Day), forecast["shop/both:old"].From, 3*time.Hour)

	var outlook gc.Outlook
	require.NoError(t, c.ForecastTeam(t.Context(), team, a.Now, nil, func(u gc.Upcoming) { outlook.Add(u, 1) }))
	require.Regexp(t, `^may delete 2 tags \(.+B\) from \d+ \w+ 20\d\d, unless they are pushed again$`, outlook.Summary())
	require.Len(t, outlook.Items, 1)
}

func TestForecastReadsAtMostTwiceAsMuchAsAPreview(t *testing.T) {
	const tags = 50
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	rules := retentionRule(policy.Retention{Pulled: 30 * imagestest.Day})
	for i := range uint64(tags) {
		a.Pulled("r", imagestest.PutImage(t, a.Store, "r", i, fmt.Sprint(i)).Digest)
	}
	c, reads, found := gc.New(a.Store, gc.Options{}), 0, 0
	a.Groups.Count = func(_, _ string) { reads++ }
	require.NoError(t, c.NewForecast(rules).Run(t.Context(), []string{"r"}, nil, func(gc.Upcoming) { found++ }))
	require.Equal(t, tags, found)
	ofForecast := reads

	a.Advance(40 * imagestest.Day)
	reads = 0
	expired, err := c.PreviewRetention(rules).Expired(t.Context(), []string{"r"})
	require.NoError(t, err)
	require.Len(t, expired, tags)
	require.LessOrEqual(t, ofForecast, 2*reads)
}
