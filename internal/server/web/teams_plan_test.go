package web

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/teamfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// roster holds the roles by team and member.
type roster map[string]map[string]policy.Role

func (r roster) file() string {
	lists := make(map[string]map[policy.Role][]string)
	for team, members := range r {
		lists[team] = make(map[policy.Role][]string)
		for _, name := range slices.Sorted(maps.Keys(members)) {
			lists[team][members[name]] = append(lists[team][members[name]], name)
		}
	}
	text, _ := json.Marshal(map[string]any{"teams": lists}) // JSON is YAML.
	return string(text)
}

// planSite calls the API as "team apply" does.
type planSite struct {
	*site
	client *apiclient.Client
}

func newPlanSite(t *testing.T, change ...func(*Options)) planSite {
	s := planSite{site: newSite(t, change...)}
	s.withTeams("lea", "bob", "carol")
	server := httptest.NewServer(s.handler)
	t.Cleanup(server.Close)
	base, err := url.Parse(server.URL)
	require.NoError(t, err)
	s.client = apiclient.New(base, func(context.Context, bool) (string, string, error) { return "", "", nil }, new(http.Transport))
	t.Cleanup(s.client.Close)
	s.signInAsAdmin()
	return s
}

func (s planSite) signInAsAdmin() {
	s.signIn("root")
	s.people.viewer.Admin = true
}

func (s planSite) tryPlan(file string, removeRobots bool) (ops.TeamPlan, error) {
	return apiclient.Do(s.t.Context(), s.client, ops.PlanTeams, ops.PlanTeamsRequest{File: file, RemoveRobots: removeRobots})
}

func (s planSite) plan(file string, removeRobots bool) ops.TeamPlan {
	s.t.Helper()
	plan, err := s.tryPlan(file, removeRobots)
	require.NoError(s.t, err, file)
	return plan
}

func (s planSite) roster() roster {
	current, err := s.handler.opt.Teams.Read(s.t.Context())
	require.NoError(s.t, err)
	stored := make(roster)
	for name, t := range current.Teams() {
		stored[name] = make(map[string]policy.Role)
		for member, m := range t.Members {
			stored[name][member] = m.Role
		}
	}
	return stored
}

// change makes changes, after each of which every role must be an earlier one or a wanted one.
func (s planSite) change(changes []ops.TeamChange, before, wanted roster) (warnings []string) {
	for _, change := range changes {
		changed, err := s.client.ChangeTeam(s.t.Context(), change, ops.Leaving{})
		require.NoError(s.t, err, change)
		warnings = append(warnings, changed.Warnings...)
		now := s.roster()
		for _, state := range []roster{before, now} {
			for team, members := range state {
				for name := range members {
					if _, owner, _ := policy.ParseTeamRobot(name); owner == "" || now[owner][name] != "" {
						_, isNamed := wanted[team]
						isWanted := isNamed && now[team][name] == wanted[team][name]
						require.True(s.t, isWanted || now[team][name] == before[team][name], "%s in %s after %v", name, team, change)
					}
				}
			}
		}
	}
	return warnings
}

// randomRoster names some teams, and refers only to robots that it lists in their own teams.
func randomRoster(random *rand.Rand, names []string) roster {
	r := make(roster)
	var robots []string
	for _, team := range names {
		r[team] = map[string]policy.Role{"company:ann": policy.Reader}
		for _, name := range []string{"lea", "bob", "company:ann", "group:company:the staff", "robot:deploy", "robot:ci@" + team} {
			if i := random.IntN(5); i < len(policy.Roles) {
				r[team][name] = policy.Roles[i]
			}
		}
		if r[team]["robot:ci@"+team] != "" {
			robots = append(robots, "robot:ci@"+team)
		}
	}
	for _, team := range names {
		for _, name := range append(robots, policy.EveryLogin) {
			if r[team][name] == "" && random.IntN(3) == 0 {
				r[team][name] = policy.Reader
			}
		}
	}
	return r
}

func TestModelOfTeamFiles(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed", 1, 40, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := newPlanSite(t)
		for range 4 {
			before := s.roster()
			isLead := len(before) > 0 && random.IntN(3) == 0
			wanted := randomRoster(random, slices.DeleteFunc([]string{"a", "b", "shop", "z"}, func(team string) bool {
				return (isLead && before[team]["lea"] != policy.Lead) || random.IntN(4) == 0
			}))
			if isLead && len(wanted) > 0 {
				s.signIn("lea")
			}
			removeRobots := random.IntN(2) == 0
			plan := s.plan(wanted.file(), removeRobots)
			require.Empty(t, plan.Mistakes)
			require.Equal(t, before, s.roster(), "a plan changes nothing")
			isInterrupted := random.IntN(2) == 0
			if isInterrupted {
				s.change(plan.Changes[:random.IntN(len(plan.Changes)+1)], before, wanted)
				s.signInAsAdmin()
				plan = s.plan(wanted.file(), removeRobots)
			}
			require.Equal(t, plan.Warnings, s.change(plan.Changes, before, wanted))
			s.signInAsAdmin()
			again := s.plan(wanted.file(), removeRobots)
			omitted := slices.DeleteFunc(slices.Collect(maps.Keys(before)), func(team string) bool { return wanted[team] != nil })
			require.ElementsMatch(t, omitted, again.Omitted)
			require.Empty(t, again.Changes)
			require.Empty(t, again.Mistakes)

			expected, keptRobots := expectedRoster(before, wanted, removeRobots)
			require.Equal(t, expected, s.roster())
			require.Len(t, again.Problems, keptRobots)

			list, _, err := s.client.Teams(t.Context())
			require.NoError(t, err)
			var listed strings.Builder
			require.NoError(t, teamfile.Write(&listed, list.Teams))
			require.Equal(t, ops.TeamPlan{Changes: []ops.TeamChange{}}, s.plan(listed.String(), true))
		}
	})
}

func expectedRoster(before, wanted roster, removeRobots bool) (after roster, keptRobots int) {
	after = make(roster)
	for _, state := range []roster{before, wanted} {
		for team, members := range state {
			after[team] = maps.Clone(members)
		}
	}
	for team := range wanted {
		robot := "robot:ci@" + team
		switch {
		case before[team][robot] == "" || wanted[team][robot] != "":
		case removeRobots: // It no longer exists, so it also leaves the teams that the file omits.
			for _, members := range after {
				delete(members, robot)
			}
		default:
			after[team][robot] = before[team][robot]
			keptRobots++
		}
	}
	return after, keptRobots
}

func TestPlanNamesAllMistakesTogether(t *testing.T) {
	s := newPlanSite(t)
	s.createTeam("teams/a", map[string]policy.Role{"lea": policy.Lead})
	s.createTeam("teams/b", map[string]policy.Role{"robot:ci@b": policy.Lead})
	s.image("shop/app", "ci", amd64, nil, nil, "1")
	crowd := make([]string, teams.MaxMembers+1)
	for i := range crowd {
		crowd[i] = fmt.Sprint("company:", i)
	}
	plan := s.plan(`teams:
  a: {lead: []}
  shop: {}
  c:
    lead: [Bob, carol]
    developer: [users, carol, "other:ann"]
    reader: ["robot:ci@a", "robot:ci@b"]
  b: {lead: [lea]}
  crowd: {reader: [`+strings.Join(crowd, ", ")+"]}", true)
	require.Empty(t, plan.Changes)
	want := []string{
		"2 .*last member", "3 shop already has images.*--adopt", "5 .*no user.*bob is a separate user", "6 .*only be a reader", "6 .*already a lead in line 5",
		"6 .*the issuers are", "7 .*ci@a.*does not exist", "7 .*ci@b.*being removed", "9 .*the limit is 500",
	}
	require.Len(t, plan.Mistakes, len(want))
	for i, m := range plan.Mistakes {
		require.Regexp(t, "^"+want[i], fmt.Sprint(m.Line, " ", m.Message))
	}
}

func TestPlanReportsButNeverRenewsInactiveRoles(t *testing.T) {
	s := newPlanSite(t)
	team := s.createTeam("former/a", map[string]policy.Role{"gone": policy.Lead, "old:ann": policy.Lead, "unlisted": policy.Lead})
	require.NoError(t, s.handler.opt.Teams.SetRole(t.Context(), team, policy.User{Name: "bob", Account: "earlier"}, policy.Developer))
	for _, role := range policy.Roles {
		plan := s.plan(roster{"a": {"gone": policy.Lead, "old:ann": policy.Lead, "bob": role}}.file(), false)
		require.Equal(t, []ops.TeamChange{{Action: ops.MemberRemoved, Team: "a", Member: "unlisted", Previous: policy.Lead}}, plan.Changes)
		require.Len(t, plan.Problems, 4)
		require.Regexp(t, "suspended.*an earlier user", plan.Problems)
	}
}

func TestLeadPlansOnlyOwnTeams(t *testing.T) {
	s := newPlanSite(t)
	s.createTeam("teams/led", map[string]policy.Role{"lea": policy.Lead})
	s.createTeam("teams/joined", map[string]policy.Role{"lea": policy.Reader})
	s.createTeam("teams/other", map[string]policy.Role{"bob": policy.Lead})
	s.signIn("lea")
	require.Len(t, s.plan("teams: {led: {lead: [bob]}, joined: {reader: [lea]}}", false).Changes, 2)
	for _, team := range []string{"joined", "other", "missing"} {
		_, err := s.tryPlan("teams: {"+team+": {lead: [bob]}}", false)
		require.ErrorContains(t, err, fmt.Sprintf("403: You do not lead a team named %q", team))
	}
}

func TestOnlyAnAdministratorsTokenPreviewsTeams(t *testing.T) {
	s := newSite(t)
	s.withAccounts()
	s.withTeamSettings()
	for _, permission := range []string{"lead", "admin"} {
		s.people.viewer = viewerWho(func(p string) bool { return p == permission })
		for _, name := range []string{"teams/plan", "teams/retention/preview", "teams/immutable/preview"} {
			status := s.status(http.MethodPost, "/ui/"+name, json.RawMessage(changeRoutes[name].body))
			require.Equal(t, permission == "admin", status == http.StatusOK, "%s: %d", name, status)
		}
		for _, tab := range []string{"retention", "immutable", "webhooks"} {
			status, body := s.get("/ui/team/shop/"+tab, "Accept", "application/json")
			require.Equal(t, permission == "admin", status == http.StatusOK, "%s: %d", tab, status)
			require.NotContains(t, body, "whsec_")
		}
	}
}
