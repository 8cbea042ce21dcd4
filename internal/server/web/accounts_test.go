package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// anyPassword is a fake AccountLogins that accepts every password.
type anyPassword struct{ store *accounts.Store }

func (l anyPassword) SignIn(r *http.Request, user, _ string) (access.Identity, string, error) {
	current, err := l.store.Read(r.Context())
	return access.Identity{Credential: current.Find(user).Credential()}, "", err
}

// withAccounts turns accounts and teams on, gives bob a password, creates the team shop, and
// returns the code that invites carol.
func (s *site) withAccounts() (code string) {
	store := accounts.New(s.images.DB().Records())
	s.handler.opt.Accounts = AccountOptions{Store: store, Logins: anyPassword{store}}
	s.images.SetRules(&policy.Rules{TeamRetention: true, Access: &policy.Access{TeamPrefix: "teams", Accounts: &policy.Accounts{Groups: []string{"developers"}}}})
	_, code, err := store.Invite(s.t.Context(), "bob", "company:lead", nil, false)
	require.NoError(s.t, err)
	_, err = store.Accept(s.t.Context(), code, "long s3cr3t")
	require.NoError(s.t, err)
	_, code, err = store.Invite(s.t.Context(), "carol", "company:lead", nil, false)
	require.NoError(s.t, err)
	withTokens(&s.handler.opt)
	s.handler.opt.Teams = s.handler.opt.Tokens.Teams()
	s.handler.opt.TeamRetention = teamretention.New(s.images, s.handler.opt.Teams, func(policy.Action) string { return "" })
	s.withTeamHooks()
	s.handler.opt.Issuers = []string{"company"}
	shop, err := s.handler.opt.Teams.Create(s.t.Context(), "teams/shop")
	require.NoError(s.t, err)
	require.NoError(s.t, s.handler.opt.Teams.SetRole(s.t.Context(), shop, policy.User{Name: "company:lead"}, policy.Lead))
	return code
}

func TestWhoManagesAccounts(t *testing.T) {
	s := newSite(t)
	s.withAccounts()
	post := func(action string) int {
		return s.status(http.MethodPost, "/ui/accounts/"+action, json.RawMessage(`{"name": "bob"}`))
	}
	s.people.viewer = everything("github:acme/app")
	require.Equal(t, http.StatusForbidden, post("groups"), "a CI job has neither a token nor a sign-in")
	s.people.viewer.BySignIn = true
	require.Equal(t, http.StatusOK, post("groups"))
	s.people.viewer.WhyNoRelease = "Another registry has claimed the bucket"
	require.Equal(t, http.StatusForbidden, post("groups"))
	require.Equal(t, http.StatusOK, post("remove"))
}

func TestAMemberIsOneExactIdentity(t *testing.T) {
	s := newSite(t)
	s.withAccounts()
	s.people.viewer = access.Viewer{Name: "company:lead", User: policy.User{Name: "company:lead"}, Users: true}
	add := func(member string) int {
		return s.status(http.MethodPost, "/ui/teams/add", json.RawMessage(fmt.Sprintf(`{"team": "shop", "member": %q, "role": "developer"}`, member)))
	}
	require.Equal(t, http.StatusForbidden, add("bob"), "a CI job manages nothing, even as a lead")
	s.people.viewer.BySignIn = true
	for status, members := range map[int][]string{
		http.StatusOK:       {"bob", " carol ", "company:acme/app", "group:company:Domain Users", "robot:deploy", "robot:ci@shop"},
		http.StatusNotFound: {"Bob", "nobody"},
		http.StatusBadRequest: {
			"anonymous", "users", "b*", "company:*", "company:", "other:ann", "group:developers", "group:robot:x",
			"robot:", "robot:@shop", "robot:CI@shop", "robot:ci@other", "company:a\nb",
		},
	} {
		for _, member := range members {
			require.Equal(t, status, add(member), member)
		}
	}
}

func TestPeopleAndTeamsHaveFilters(t *testing.T) {
	s := newSite(t)
	s.withAccounts()
	people := s.expect(http.StatusOK, "/ui/people?filter=CAR")
	require.Contains(t, people, ">carol<")
	require.NotContains(t, people, ">bob<")
	require.Contains(t, s.expect(http.StatusOK, "/ui/teams?filter=company"), "/ui/team/shop")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/teams?filter=company+bob"), "/ui/team/shop")
}

func TestMistakesInTeamsGetAWarning(t *testing.T) {
	c := newAPIClient(t)
	c.withAccounts()
	c.people.viewer = viewerWho(func(string) bool { return true })
	add := func(member, role string) string {
		return c.call(200, "/ui/teams/add", fmt.Sprintf(`{"team": "shop", "member": %q, "role": %q}`, member, role))
	}
	require.NotContains(t, add("robot:deploy", "lead"), "warnings")
	require.NotContains(t, add("robot:ci@shop", "lead"), "warnings")
	require.Contains(t, add("robot:ci", "reader"), "own robot is robot:ci@shop")

	const noLead = "the team shop has no lead left"
	add("carol", "lead")
	require.NotContains(t, add("company:lead", "reader"), noLead)
	require.Contains(t, add("carol", "developer"), noLead, "robots manage nothing")
	for _, removal := range []struct{ lead, path, body string }{
		{"carol", "/ui/teams/remove-member", `{"team": "shop", "member": "carol"}`},
		{"carol", "/ui/accounts/remove", `{"name": "carol"}`},
		{"company:sam", "/ui/accounts/remove", `{"name": "company:sam"}`},
	} {
		add(removal.lead, "lead")
		require.Contains(t, c.call(200, removal.path, removal.body), noLead)
	}
}

func TestOnlyAdministratorAndOnlyLeadAreWarnedFirst(t *testing.T) {
	c := newAPIClient(t)
	c.withAccounts()
	c.people.viewer = viewerWho(func(string) bool { return true })
	const onlyLead = "This is the team's only lead"
	require.Equal(t, 2, strings.Count(c.expect(http.StatusOK, "/ui/team/shop/members"), onlyLead), "the removal, and the change of role")
	c.call(200, "/ui/teams/add", `{"team": "shop", "member": "bob", "role": "lead"}`)
	require.NotContains(t, c.expect(http.StatusOK, "/ui/team/shop/members"), onlyLead)

	for warnings, admins := range [][]string{{"bob", "carol"}, {"bob"}} {
		rules := *c.images.Rules()
		rules.Access.Rules = []policy.AccessRule{{Name: "administrators", Admin: admins}}
		c.images.SetRules(&rules)
		require.Equal(t, warnings, strings.Count(c.expect(http.StatusOK, "/ui/people"), "the only administrator with a password"))
		preview := c.call(200, "/ui/accounts/remove", `{"name": "bob", "dry_run": true}`)
		require.Equal(t, warnings, strings.Count(preview, "no administrator with a password is left without bob"))
	}
}
