package teamretention_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func TestMain(m *testing.M) { imagestest.Main(m) }

const (
	namespace = "teams/shop"
	lead      = "lea"
)

// fixture is a registry with one team.
type fixture struct {
	*imagestest.Registry
	rules     *policy.Rules
	refusal   string    // why no client may delete
	hole      time.Time // suspends access
	teams     *teams.Store
	team      *teams.Team
	retention *teamretention.Store
}

func newFixture(t *testing.T, groups *imagestest.MemStore) *fixture {
	f := &fixture{Registry: imagestest.NewRegistry(t, groups), rules: &policy.Rules{Access: &policy.Access{TeamPrefix: "teams"}, TeamRetention: true}}
	f.restart()
	f.createTeam()
	require.NoError(t, f.Records().Append(t.Context(), db.RevocationsList, format.Add("token", f.Records().Now())))
	return f
}

// restart empties the caches.
func (f *fixture) restart() {
	opt := *f.DB().Options()
	opt.Rules = f.rules
	f.Store = imagestest.Open(f.T, f.Groups, store.Options{Now: opt.Now, LastHole: func() time.Time { return f.hole }}, opt)
	f.teams = teams.New(f.Records())
	f.retention = teamretention.New(f.Store, f.teams, func(policy.Action) string { return f.refusal })
}

func (f *fixture) createTeam() {
	team, err := f.teams.Create(f.T.Context(), namespace)
	require.NoError(f.T, err)
	require.NoError(f.T, f.teams.SetRole(f.T.Context(), team, policy.User{Name: lead}, policy.Lead))
	current, err := f.teams.Read(f.T.Context())
	require.NoError(f.T, err)
	f.team = current.Find(team.Name)
}

func (f *fixture) read() teamretention.Saved {
	saved, err := f.retention.Read(f.T.Context(), f.team)
	require.NoError(f.T, err)
	return saved
}

func (f *fixture) mustSave(rules ...teamretention.Rule) teamretention.Saved {
	saved, err := f.retention.Save(f.T.Context(), f.team, f.read().Version, rules, lead)
	require.NoError(f.T, err)
	return saved
}

func (f *fixture) appendEntry(name string) {
	require.NoError(f.T, f.Records().Append(f.T.Context(), db.TeamRetentionList, format.Add(name, f.Records().Now())))
}

func (f *fixture) collector(afterReading func()) *gc.Collector {
	return gc.New(f.Store, gc.Options{TeamRules: func(ctx context.Context) ([]*gc.TeamRules, error) {
		defer afterReading()
		return f.retention.Active(ctx)
	}})
}

// apply runs retention, and returns the tags that it reports.
func (f *fixture) apply(afterReading func()) map[tagName]bool {
	deleted := make(map[tagName]bool)
	require.NoError(f.T, f.collector(afterReading).ApplyRetention(f.T.Context(), false, func(e gc.Expired) { deleted[tagName{e.Repository, e.Tag}] = true }))
	return deleted
}

var weekly = teamretention.Rule{Name: "weekly", Tags: []string{"*"}, Pulled: "7d"}

func TestSaveNeedsTheCurrentVersion(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	first := f.mustSave(weekly)
	require.Equal(t, lead, first.By)
	require.WithinDuration(t, f.Now.Add(imagestest.Day), first.Starts, time.Second)

	f.Advance(time.Hour)
	require.Equal(t, first, f.mustSave(weekly), "a job that repeats its rules must not postpone them")
	_, err := f.retention.Save(t.Context(), f.team, "", nil, "bob")
	require.ErrorIs(t, err, teamretention.ErrChanged)
	require.Equal(t, first, f.read())
	require.Zero(t, f.mustSave())
}

func TestRulesThatANewerCopyHasChangedDoNotApply(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	changed := ""
	f.teams.Withhold(func(id string) bool { return id == changed })
	saved := f.mustSave(weekly)
	f.Advance(2 * imagestest.Day)
	active, err := f.retention.Active(t.Context())
	require.NoError(t, err)
	require.Len(t, active, 1)
	changed = saved.Version
	active, err = f.retention.Active(t.Context())
	require.NoError(t, err)
	require.Empty(t, active)
}

func TestInvalidRulesAreRefused(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	saved := f.mustSave(weekly)
	for text, want := range map[string]string{
		`{"name":"a","tags":["*"]}`:                                                 "keeps nothing",
		`{"name":"a","newest":1}`:                                                   "names no tags",
		`{"name":"a)\n","tags":["*"],"newest":1}`:                                   "the name of a rule",
		`{"name":"a","tags":["*"],"newest":-1,"pushed":"1d"}`:                       "negative",
		`{"name":"a","tags":["*"],"pushed":"30"}`:                                   "the unit h, d, or w",
		`{"name":"a","tags":["*"],"pulled":"1y"}`:                                   `bad period "1y" for pulled`,
		`{"name":"a","tags":["*"],"pushed":"6m"}`:                                   "at least 1h for pushed",
		`{"name":"a","tags":["*"],"pulled":"1d"}`:                                   "at least 2d for pulled",
		`{"name":"a","tags":["*"],"except":["v.*"],"newest":1}`:                     "not a regular expression",
		`{"name":"a","tags":["{a,b}"],"newest":1}`:                                  "braces",
		`{"name":"a","repositories":[],"tags":["*"],"newest":1}`:                    "empty list",
		`{"name":"a","repositories":["../x"],"tags":["*"],"newest":1}`:              "bad pattern",
		`{"name":"a","repositories":["teams/shop/app"],"tags":["*"],"newest":1}`:    "relative",
		`{"name":"a","tags":["*"],"newest":1},{"name":"a","tags":["*"],"newest":2}`: "two rules",
		`{"name":"a","tags":["*"],"newest":1,"untagged":"1d"}`:                      "with only name",
		`{}][{}`:                         "JSON array",
		strings.Repeat("{},", 10) + "{}": "at most 10",
		fmt.Sprintf(`{"name":%q}`, strings.Repeat("a", 2000)): "2000 bytes",
	} {
		rules, err := teamretention.Decode("[" + text + "]")
		if err == nil {
			_, err = f.retention.Save(t.Context(), f.team, saved.Version, rules, lead)
		}
		require.ErrorContains(t, err, want, text)
		require.ErrorAs(t, err, new(teams.InvalidError))
	}
	require.Equal(t, saved, f.read())
}

func TestLargestValueFitsIntoAnEntry(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	rule := teamretention.Rule{Name: "a", Tags: []string{"a"}, Newest: 1}
	for len(teamretention.Encode([]teamretention.Rule{rule})) < 2000 {
		rule.Tags = append(rule.Tags, "a")
	}
	rule.Tags = rule.Tags[1:]
	rule.Name += strings.Repeat("a", 2000-len(teamretention.Encode([]teamretention.Rule{rule})))
	f.mustSave(rule)
	f.restart()
	require.Equal(t, []teamretention.Rule{rule}, f.read().Rules)
}

// The registry has no configured rule that would make it consider pulls.
func TestDowntimeAndPushesByDigestKeepImages(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, f.Store, app, 1, "old")
	repushed := imagestest.PutImage(t, f.Store, app, 2, "repushed")
	f.mustSave(weekly)
	clock := f.collector(func() {}).Clock()
	serve := func() {
		require.NoError(t, clock.Update(t.Context()))
		require.NoError(t, f.Records().Save(t.Context(), db.CollectorLeaseKey, nil))
	}

	serve()
	f.Advance(14 * imagestest.Day)
	require.Empty(t, f.apply(func() {}))
	serve()
	f.Put(app, repushed.Content)
	f.Advance(25 * time.Hour)
	serve()
	require.Equal(t, map[tagName]bool{{app, "old"}: true}, f.apply(func() {}))
}

func TestRulesWaitAfterAPromotion(t *testing.T) {
	f := newFixture(t, imagestest.NewMemStore(1))
	for i, tag := range []string{"release", "pr-1", "pr-2"} {
		imagestest.PutImage(t, f.Store, app, uint64(i), tag)
		f.Advance(time.Second)
	}
	imagestest.SetPromoted(t, f.Store, app, false)
	f.mustSave(
		teamretention.Rule{Name: "releases", Tags: []string{"release"}, Pulled: "30d"},
		teamretention.Rule{Name: "reviews", Tags: []string{"pr-*"}, Newest: 1})
	after := func(d time.Duration) map[tagName]bool {
		f.Advance(d)
		return f.apply(func() {})
	}
	require.Empty(t, after(90*imagestest.Day))

	imagestest.SetPromoted(t, f.Store, app, true)
	var announced []gc.Expired
	require.NoError(t, f.collector(func() {}).ApplyRetention(t.Context(), true, func(e gc.Expired) { announced = append(announced, e) }))
	require.Len(t, announced, 1)
	require.WithinDuration(t, f.Now.Add(imagestest.Day), announced[0].NotBefore, 2*time.Second)

	require.Empty(t, after(imagestest.Day-time.Minute))
	require.Equal(t, map[tagName]bool{{app, "pr-1"}: true}, after(2*time.Minute))
	require.Empty(t, after(29*imagestest.Day-2*time.Minute))
	require.Equal(t, map[tagName]bool{{app, "release"}: true}, after(2*time.Minute))
}

func TestWidenings(t *testing.T) {
	old := teamretention.Rule{Name: "a", Repositories: []string{"web", "api"}, Except: []string{"stable", "v*"}}
	require.Empty(t, old.Widenings("shop", teamretention.Rule{Repositories: []string{"web"}, Except: []string{"v*", "stable", "more"}}))
	require.Equal(t, []string{
		`the new rule "a" covers all of the team's repositories, and no longer only shop/web, shop/api`,
		`the new rule "a" drops these exceptions: stable`,
	}, old.Widenings("shop", teamretention.Rule{Except: []string{"v*"}}))

	for _, c := range []struct {
		old, next string
		isWider   bool
	}{
		{"app", "**", true}, {"app", "app*", true}, {"app", "web", true}, {"app/*", "app/**", true}, {"*", "**", true},
		{"**", "app/**", false}, {"app/**", "app/*", false}, {"app*", "app", false}, {"{a,b}", "{a,b}", false},
	} {
		warnings := teamretention.Rule{Repositories: []string{c.old}}.Widenings("shop", teamretention.Rule{Repositories: []string{c.next}})
		require.Equal(t, c.isWider, len(warnings) > 0, c)
	}
	reviews := teamretention.Rule{Name: "a", Tags: []string{"pr-*"}}
	require.Equal(t, []string{`the new rule "a" covers the tags *, and no longer only pr-*`}, reviews.Widenings("shop", teamretention.Rule{}))
}
