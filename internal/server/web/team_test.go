package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// withTeams turns on teams, with the offered namespace shop, and an audit log. It returns the rules
// that are then in effect, which a test may extend before its first request.
func (s *site) withTeams(users ...string) *policy.Rules {
	rules := &policy.Rules{Access: &policy.Access{TeamPrefix: "teams", TeamNamespaces: map[string]string{"shop": "shop"}}}
	s.images.SetRules(rules)
	opt := &s.handler.opt
	withTokens(opt)
	opt.Teams = opt.Tokens.Teams()
	opt.TeamRetention = teamretention.New(s.images, opt.Teams, func(policy.Action) string { return "" })
	s.withTeamHooks()
	opt.Users = func() ([]string, error) { return users, nil }
	opt.Issuers = []string{"company"}
	s.people.issuer = "company"
	opt.AuditSearch = new(fakeTrail).searcher()
	opt.Machine = "reg1"
	return rules
}

func (s *site) createTeam(namespace string, members map[string]policy.Role) *teams.Team {
	t, err := s.handler.opt.Teams.Create(s.t.Context(), namespace)
	require.NoError(s.t, err)
	for name, role := range members {
		require.NoError(s.t, s.handler.opt.Teams.SetRole(s.t.Context(), t, policy.User{Name: name}, role))
	}
	return t
}

// signIn makes the viewer a person with only the permissions that the rules and the teams give.
func (s *site) signIn(name string) {
	user := policy.User{Name: name, TeamSource: s.handler.opt.Teams.Lookup(s.t.Context())}
	s.people.viewer = access.Viewer{Name: name, User: user, Users: true, ByPassword: true, May: func(action, repository string) bool {
		_, ok := s.images.Rules().Access.Allows(user, repository, policy.Action(action))
		return ok
	}}
}

func TestTeamPageIsItsHome(t *testing.T) {
	s := newSite(t)
	rules := s.withTeams("lea", "dev", "banker")
	both := policy.Patterns{"{shop,teams/bank}/prod/**"}
	rules.Immutable = []policy.Immutable{{Name: "releases", Repositories: both, Tags: policy.Patterns{"v*"}}, {Name: "of bank", Repositories: policy.Patterns{"teams/**"}}}
	rules.Retention = []policy.Retention{{Name: "old", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 5, Pulled: 30 * 24 * time.Hour}}
	rules.Pull = []policy.PullRule{{Name: "safe", Repositories: both, Severity: scan.High, Enforce: true, Exempt: []string{"banker"}, Approvers: []string{"banker"}}}
	rules.Quotas = []policy.Quota{{Name: "each", Prefix: "{user}", Bytes: 1 << 20, Except: []string{"bank"}}}
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer})
	s.createTeam("teams/bank", map[string]policy.Role{"banker": policy.Lead})
	shared := imagestest.Random(100_000, 1)
	for _, repository := range []string{"shop/api", "shop/prod/web", "teams/bank/app"} {
		image := s.image(repository, "ci", amd64, []string{"COPY", "COPY"}, [][]byte{shared, []byte(repository)}, "1")
		s.storeFindings(repository, image.Digest, lodash)
	}
	var space SpacePage
	s.view("/ui/space", &space)
	require.Len(t, space.Teams, 2)

	s.signIn("dev")
	require.Contains(t, s.expect(http.StatusOK, "/ui/"), `href="/ui/team/shop"`)
	var home TeamPage
	s.view("/ui/team/shop", &home)
	require.Equal(t, []string{"shop/api", "shop/prod/web"}, home.Repositories)
	require.InDelta(t, 100_000, *home.Bytes, 5000, "a shared layer counts once")
	require.Equal(t, 1, home.Listing.Repositories[0].Assessment.Scan.Findings.Critical)
	require.EqualValues(t, 1<<20, home.Quotas[0].MaxBytes)
	require.Nil(t, home.Activity)
	require.Equal(t, []TeamRule{
		{"immutable", "releases", []string{"shop/prod/**"}, "Nobody can move or delete the tags “v*”."},
		{"retention", "old", []string{"shop/**"}, "Deletes any tag, but keeps the newest 5 tags and tags pushed or pulled within 30 days."},
		{"pull", "safe", []string{"shop/prod/**"}, "Refuses pulls of images that have a vulnerability of at least high severity with a fix."},
	}, home.Rules)
	var list TeamList
	s.view("/ui/teams", &list)
	s.view("/ui/space", &space)
	require.Equal(t, []int64{*home.Bytes, *home.Bytes}, []int64{*list.Teams[0].Bytes, space.Teams[0].Bytes})

	for _, user := range []string{"dev", "lea"} {
		s.signIn(user)
		for _, path := range []string{"", "teams", "space", "team/shop", "team/shop/members", "team/shop/robots"} {
			for _, format := range []string{"text/html", "application/json"} {
				require.NotContains(t, s.expect(http.StatusOK, "/ui/"+path, "Accept", format), "bank", path)
			}
		}
		for _, path := range []string{"bank", "bank/members", "bank/robots", "bank/activity", "shop/other"} {
			s.expect(http.StatusNotFound, "/ui/team/"+path)
		}
	}
}

func TestTeamPageShowsTheTeamsOwnRetention(t *testing.T) {
	s := newSite(t)
	s.withTeams("dev").TeamRetention = true
	shop := s.createTeam("shop", map[string]policy.Role{"dev": policy.Developer})
	_, err := s.handler.opt.TeamRetention.Save(t.Context(), shop, "", []teamretention.Rule{{Name: "reviews", Tags: []string{"pr-*"}, Newest: 2}}, "lea")
	require.NoError(t, err)
	s.signIn("dev")
	require.Regexp(t, `(?s)reviews.*pr-\*.*newest 2`, s.expect(http.StatusOK, "/ui/team/shop"))

	s.people.viewer.ByPassword = false
	s.people.viewer.ByToken = true
	for _, team := range []string{"shop", "unknown"} {
		require.Contains(t, s.expect(http.StatusNotFound, "/ui/team/"+team+"/retention"), "A token cannot see teams.")
	}
}

func TestLeadsSeeOnlyTheActivityOfTheirTeam(t *testing.T) {
	s := newSite(t)
	rules := s.withTeams("lea")
	s.trail().add(access.Record{Action: "push", Repository: "shop/app", User: "hidden", Time: time.Now().Add(-time.Minute)})
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer})
	for _, r := range []access.Record{
		{Action: "push", User: "dev", Repository: "shop/app", Tags: []string{"1"}, Client: "hidden", Credential: "hidden", Rule: "hidden", Request: "hidden"},
		{Action: access.ActionTeamAdd, User: "lea", Team: "shop", For: "robot:ci@shop", Role: policy.Developer},
		{Action: access.ActionTokenCreate, User: "lea", For: "robot:ci@shop"},

		{Action: "push", User: "hidden", Repository: "shop/app", Denied: true},
		{Action: "push", User: "hidden", Repository: "shop/app", Reason: "failed"},
		{Action: access.Scan, User: "hidden", Repository: "shop/app"},
		{Action: "push", User: "hidden", Repository: "shops/app"},
		{Action: "push", User: "hidden", Repository: "teams/shop/app"},
		{Action: access.ActionTeamAdd, User: "hidden", Team: "workshop", For: "robot:ci@shop", Role: policy.Reader},
		{Action: access.ActionTokenCreate, User: "hidden", For: "robot:shop"},
	} {
		s.trail().add(r)
	}
	s.signIn("lea")
	var home TeamPage
	s.view("/ui/team/shop", &home)
	require.Len(t, home.Activity.Events, 3)
	require.Equal(t, access.ActionTokenCreate, home.Activity.Events[0].Action)
	require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop", "Accept", "application/json"), "hidden")
	var tab TeamActivity
	s.view("/ui/team/shop/activity", &tab)
	require.Equal(t, home.Activity.Events, tab.Events)
	page := s.expect(http.StatusOK, "/ui/team/shop/activity")
	require.Contains(t, page, "The trail begins at")
	require.NotContains(t, page, ">hidden<")

	requireNoActivity := func() {
		require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop"), "/activity")
		require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop", "Accept", "application/json"), "activity")
		s.expect(http.StatusForbidden, "/ui/team/shop/activity")
	}
	s.signIn("dev")
	requireNoActivity()
	s.signIn("lea")
	rules.Access.TeamNamespaces = nil // This suspends the team.
	requireNoActivity()
}

func TestRolesThatGrantNothingAreMarked(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea", "successor")
	members := make(map[string]policy.Role)
	for _, name := range []string{"lea", "users", "robot:deploy", "company:ann", "group:company:staff", "gone", "former:ann", "group:former:staff"} {
		members[name] = policy.Reader
	}
	shop := s.createTeam("shop", members)
	require.NoError(t, s.handler.opt.Teams.SetRole(t.Context(), shop, policy.User{Name: "successor", Account: "earlier"}, policy.Lead))
	var v TeamMembers
	s.view("/ui/team/shop/members", &v)
	var marked []string
	for _, m := range v.Members {
		if m.Inactive != "" {
			marked = append(marked, m.Name)
		}
	}
	require.Equal(t, []string{"former:ann", "gone", "group:former:staff", "successor"}, marked)
	require.Empty(t, v.Leads())
	s.people.viewer.ByPassword = true
	require.Regexp(t, `(?s)group:company:NAME.*This role grants nothing`, s.expect(http.StatusOK, "/ui/team/shop/members"))
}

func TestRepositoryForEveryLoginIsNotCalledPrivate(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	s.createTeam("teams/base", map[string]policy.Role{policy.EveryLogin: policy.Reader})
	s.signIn("lea")
	for repository, label := range map[string]string{"shop/app": ">private<", "teams/base/app": ">all users<"} {
		s.image(repository, "ci", amd64, nil, nil, "1")
		require.Contains(t, s.expect(http.StatusOK, "/ui/repository/"+repository), label)
	}
}

// BenchmarkTeamPages measures the administration of 100 and of 1,000 teams. Each team has 20
// members, and there are six users for each team.
func BenchmarkTeamPages(b *testing.B) {
	for _, n := range []int{100, 1000} {
		users := make([]string, 6*n)
		for i := range users {
			users[i] = fmt.Sprint("u", i)
		}
		s := newSite(b)
		s.people.viewer.ByPassword = true
		s.withTeams(users...)
		for team := range n {
			root := fmt.Sprintf("%08x%08x", team, 0)
			saved := fmt.Sprintf(`{"version":4,"entries":[{"id":%q,"namespace":"teams/t%d"}`, root, team)
			for m := range 20 {
				saved += fmt.Sprintf(`,{"id":"%08x%08x","parent":%q,"member":%q,"role":"reader"}`, team, m+1, root, users[(20*team+m)%len(users)])
			}
			_, err := s.handler.opt.Teams.Restore(b.Context(), []byte(saved+"]}"))
			require.NoError(b, err)
		}
		for name, path := range map[string]string{"people": "/ui/people", "team": "/ui/team/t0"} {
			s.get(path) // The first request decodes all teams.
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				for b.Loop() {
					s.expect(http.StatusOK, path, "Accept", "application/json")
				}
			})
		}
		added := 0
		b.Run(fmt.Sprint("add/", n), func(b *testing.B) {
			for b.Loop() {
				added++
				body := fmt.Sprintf(`{"team": "t%d", "member": %q, "role": "developer"}`, added%n, users[added/n%len(users)])
				require.Equal(b, http.StatusOK, s.status(http.MethodPost, "/ui/teams/add", json.RawMessage(body)))
			}
		})
	}
}
