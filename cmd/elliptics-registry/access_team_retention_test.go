package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func newSiteWithTeamRetention(t *testing.T, fake *s3test.Server) teamSite {
	s := newSiteWithTeams(t, fake)
	s.Configure("teams: {prefix: teams}", `teams: {prefix: teams, retention: true}
  retention: [{name: company, repositories: ["**"], tags: ["pr-1"], pushed: 365d}]`)
	s.Configure("tags: 2}", "tags: 20}")
	return s
}

func (s teamSite) retentionRules() (names []string) {
	for _, r := range registrytest.Decode[ops.TeamRetention](s.T, string(s.Get("dev", "/ui/team/shop/retention"))).Rules {
		names = append(names, r.Name)
	}
	return names
}

// requireConsent runs a command in the ways that only print its preview.
func (s teamSite) requireConsent(line string) {
	s.T.Helper()
	require.Contains(s.T, s.byURL(cli.StatusUsage, line).ErrOut, "add --yes")
	require.NotEmpty(s.T, s.byURL(0, line+" --yes -d").Out)
}

func TestTeamRetentionCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeamRetention(t, s3test.NewServer(t))
	s.startWithTeams()
	for _, tag := range []string{"pr-1", "pr-2", "pr-3"} {
		s.As("dev").Push("teams/shop/app", registrytest.Image(tag), tag)
		s.As("other").Push("teams/bank/app", registrytest.Image(tag), tag)
	}

	const set = "team retention set URL shop reviews --tags * --newest 1"
	require.Regexp(t, `^would delete teams/shop/app:pr-1 .*would have kept it\)\nwould delete teams/shop/app:pr-2 \(1 newer tag, 1 is kept\)\n`+
		`tags to delete at \S+: 2, .* 1\n.*last tag\nRULE `, s.byURL(cli.StatusUsage, set).Out)
	for _, flags := range []string{"--pulled=", "--repositories=", "--except=", "--pushed=5"} {
		s.byURL(cli.StatusUsage, set+" --yes "+flags)
	}
	require.Empty(t, s.retentionRules())

	s.byURL(0, set+" --yes")
	s.byURL(0, "team retention set URL shop recent --tags pr-* --pushed 9d --yes")
	require.Contains(t, s.byURL(0, "team retention show URL shop").Out, "tags pushed within 9d")
	stale := registrytest.Decode[accesscmd.RetentionChange](t, s.byURL(0, "team retention rm URL shop recent --json --dry-run").Out).Preview
	require.Equal(t, 2, stale.Count, "the removal of a rule can delete more")
	s.byURL(0, "team retention rm URL shop reviews --yes")
	s.post(http.StatusConflict, "lea", "teams/retention/save", `{"team": "shop", "rules": "[]", "version": "`+stale.Save.Version+`"}`)
	require.Equal(t, []string{"recent"}, s.retentionRules())

	s.post(http.StatusForbidden, "dev", "teams/retention/remove", `{"team": "shop"}`)
	s.post(http.StatusForbidden, "other", "teams/retention/preview", `{"team": "shop", "name": "a", "tags": "*", "newest": 1}`)
	s.Must(http.StatusNotFound, "other", "GET", "/ui/team/shop/retention", "", nil)
	require.Contains(t, s.Run(0, "garbage-collect --dry-run"), "only serve applies the retention rules of teams")
	require.Contains(t, s.post(http.StatusOK, "root", "plan", `{"configuration": "policy: {}"}`), "the retention rules that teams have stored")

	for _, unclear := range []string{"", " --yes", " recent --all --yes"} {
		require.Contains(t, s.byURL(cli.StatusUsage, "team retention rm URL shop"+unclear).ErrOut, "or --all")
	}
	require.Regexp(t, `^would remove 1 rule\n.*\nrecent `, s.byURL(0, "team retention rm URL shop --all --yes -d").Out)
	s.requireConsent("team retention rm URL shop recent")
	s.requireConsent(set)
	require.Equal(t, []string{"recent"}, s.retentionRules())

	s.byURL(0, "team retention rm URL shop --all")
	require.Empty(t, s.retentionRules())
	require.Regexp(t, `(?s)team retention rm.*team retention set`, string(s.Get("lea", "/ui/team/shop")))

	s.post(http.StatusOK, "lea", "teams/retention/save", `{"team": "shop", "rules": "[{\"name\": \"mine\", \"tags\": [\"*\"], \"newest\": 1}]"}`)
	const left = "the team shop keeps the retention rules that lea has saved: mine"
	require.Contains(t, s.byURL(0, "team rm-member URL shop lea").ErrOut, left)
	require.Contains(t, s.Run(0, "user rm lea"), left)
}

func TestNoCopyRevivesRetentionRules(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newSiteWithTeamRetention(t, fake), newSiteWithTeamRetention(t, fake)
	live.startWithTeams()
	live.byURL(0, "team retention set URL shop harsh --tags * --newest 1 --yes")
	var first bucket.Status
	live.JSON(0, "bucket sync", &first)
	live.ShutDown()
	live.CopyDataTo(&older.Site)
	require.NoError(t, live.Start())
	live.byURL(0, "team retention rm URL shop --all")
	live.byURL(0, "team retention set URL shop mild --tags * --newest 9 --yes")
	live.Run(0, "bucket sync")
	live.ShutDown()

	earlier := newSiteWithTeamRetention(t, fake)
	earlier.Run(0, "restore s3://images/production --drill --tokens --snapshot "+first.Snapshot)
	require.NoError(t, earlier.Start())
	require.Equal(t, []string{"mild"}, earlier.retentionRules())

	require.NoError(t, older.Start())
	require.Contains(t, older.byURL(0, "team retention show URL shop").Out, "delete nothing, because this registry is read-only")
	older.ShutDown()
	require.Contains(t, older.Run(cli.StatusProblems, "bucket sync"), `the change of the retention rules of the team "shop"`)
	older.Run(0, "bucket claim")
	require.NoError(t, older.Start())
	require.Empty(t, older.retentionRules())
}

func TestContestedRetentionRulesAreReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeamRetention(t, s3test.NewServer(t))
	s.startWithTeams()
	records := s.Storage.Store()
	current, err := teams.New(records).Read(t.Context())
	require.NoError(t, err)
	for _, id := range []string{"0000000000000001", "0000000000000002"} {
		entry := format.Add(current.Find("shop").ID()+" "+id+` [{"name":"a","tags":["*"],"newest":1}]`, records.Now())
		require.NoError(t, records.Append(t.Context(), db.TeamRetentionList, entry))
	}
	status := problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}
	status.Rehearse(t, "team-retention-skipped", func(p problem.Problem) {
		require.Contains(t, p.Cause, "shop")
		s.byURL(0, "team retention set URL shop b --tags * --newest 5 --yes")
	})
	require.Equal(t, []string{"b"}, s.retentionRules())
}

func TestRetentionSetShowsTheReplacedRule(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeamRetention(t, s3test.NewServer(t))
	s.startWithTeams()
	first := s.byURL(0, "team retention set URL shop builds --repositories web --tags * --except stable --newest 10 --yes")
	require.NotContains(t, first.Out, "replaces")
	require.NotContains(t, first.ErrOut, "warning: the new rule")

	second := s.byURL(0, "team retention set URL shop builds --tags * --newest 20 --yes")
	require.Regexp(t, `(?s)replaces this one:\n.*builds +teams/shop/web +\* +stable +the newest 10\n.*builds +teams/shop/\*\* +\* +- +the newest 20\n`, second.Out)
	require.Regexp(t, `(?s)warning: .*no longer only teams/shop/web\nwarning: .*exceptions: stable\n`, second.ErrOut)
}

func TestCommandsWarnOfTeamRules(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeamRetention(t, s3test.NewServer(t))
	s.startWithTeams()
	store, err := images.New(s.Storage.Store(), images.Options{})
	require.NoError(t, err)
	for _, repository := range []string{"teams/shop/copy", "teams/bank/copy"} {
		imagestest.PutImage(t, store, repository, 1, "1")
		_, err = store.Recheck(t.Context(), repository)
		require.NoError(t, err)
		imagestest.SetPromoted(t, store, repository, false)
	}
	preview := s.byURL(0, "team retention set URL shop reviews --tags mr-* --pulled 30d --yes").Out
	require.Contains(t, preview, "skipped teams/shop/copy, which is followed; the rules will apply to it a day after its promotion")
	require.NotContains(t, s.Run(0, "follow promote hq teams/bank/*"), "retention")
	require.Contains(t, s.Run(0, "follow promote hq"), `"team retention list URL shop"`)

	// The team's rule matches mr-1, and the file's rule pr-1.
	for tag, isMatched := range map[string]bool{"mr-1": true, "pr-1": true, "stable": false} {
		s.As("dev").Push("teams/shop/app", registrytest.Image(tag), tag)
		image := "teams/shop/app:" + tag
		s.byURL(0, "rm URL "+image)
		for _, output := range []string{s.Run(0, "undelete --dry-run "+image), s.byURL(0, "undelete URL "+image).ErrOut} {
			require.Equal(t, isMatched, strings.Contains(output, "retention may delete these tags again"), output)
		}
	}
}
