package policy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type fixedTeams map[string]*Team

func (f fixedTeams) Teams() map[string]*Team { return f }

func (fixedTeams) Err() error { return nil }

var twoTeams = fixedTeams{
	"shop": {"shop", "teams/shop", map[string]Member{
		"lea": {Role: Lead}, "bob": {Role: Developer, Account: "first"}, "robot:ci@shop": {Role: Developer},
		"company:ann": {Role: Reader}, "group:company:staff": {Role: Developer},
	}},
	"base": {"base", "teams/base", map[string]Member{EveryLogin: {Role: Reader}}},
}

// allowedActions also requires that the explanations agree with the decisions.
func allowedActions(t *testing.T, a *Access, u User, repository string) string {
	u.TeamSource = twoTeams
	return strings.Join(actionsWhere([]Action{Pull, Push, Delete, Admin, Scan, Report}, func(action Action) bool {
		_, ok := a.Allows(u, repository, action)
		require.Equal(t, ok, len(a.Permits(u, repository, action)) > 0)
		require.True(t, !ok || a.MayPermit(u, repository, action))
		require.Equal(t, ok, slices.ContainsFunc((&Rules{Access: a}).PermissionsOf(u), func(p Permission) bool {
			return slices.Contains(p.Actions, string(action)) && Patterns(p.Repositories).Match(repository)
		}))
		return ok
	}), " ")
}

func TestTeamsGrantOnlyTheirRolesInTheirNamespaces(t *testing.T) {
	a := &Access{TeamPrefix: "teams"}
	for _, c := range []struct {
		user User
		want string
	}{
		{User{Name: "lea"}, "pull push delete"},
		{User{Name: "lea", Account: "later"}, ""},
		{User{Name: "bob", Account: "first"}, "pull push"},
		{User{Name: "bob", Account: "later"}, ""},
		{User{Name: "bob"}, ""},
		{User{Name: "company:ann"}, "pull"},
		{User{Name: "company:ann", Groups: []string{"company:staff"}}, "pull push"},
		{User{Name: "robot:ci@shop"}, "pull push"},
		{User{Name: "robot:ci"}, ""},
	} {
		for repository, want := range map[string]string{
			"teams/shop": c.want, "teams/shop/a/b": c.want, "teams/base/os": "pull",
			"teams": "", "teams/shop2": "", "teams2/shop": "", "x/teams/shop": "", "shop": "",
		} {
			require.Equal(t, want, allowedActions(t, a, c.user, repository), "%v in %s", c.user, repository)
			require.Empty(t, allowedActions(t, a, User{}, repository))
			for _, prefix := range []string{"", "teams2", "x/teams"} {
				require.Empty(t, allowedActions(t, &Access{TeamPrefix: prefix}, c.user, repository), "another prefix suspends the teams")
			}
		}
	}
}

func TestRulesGiveTeamRobotsOnlyWhatEveryLoginMayPull(t *testing.T) {
	robot := User{Name: "robot:ci@shop", Delegated: true}
	for entry, want := range map[string]string{"anonymous": "pull", "users": "pull", "group:all": "pull", "robot:*": "", robot.Name: "", "*": ""} {
		list := []string{entry}
		a := &Access{
			TeamPrefix: "teams", Groups: map[string][]string{"all": {"users"}},
			Rules:  []AccessRule{{Repositories: Patterns{"base", "home/{user}"}, Push: list, Delete: list, Scan: list, Report: list, Admin: list}},
			Robots: []RobotRule{{Robots: Patterns{"**"}, Managers: list}},
		}
		require.Equal(t, want, allowedActions(t, a, robot, "base"), entry)
		require.Empty(t, allowedActions(t, a, robot, "home/ci"))
		require.Empty(t, a.ManagedBy(robot))
		require.False(t, a.IsManaged(robot.Name))
		require.False(t, a.Approves(&PullRule{Approvers: list}, robot))
		require.Equal(t, entry == "anonymous", (&Rules{Access: a}).Exempts(&PullRule{Exempt: list}, robot))
	}
}

func TestPermissionsInAHome(t *testing.T) {
	a := &Access{Rules: []AccessRule{
		{Name: "home", Repositories: Patterns{"home/{user}/**"}, Push: []string{"users"}},
		{Name: "cleanup", Repositories: Patterns{"**"}, Delete: []string{"group:admins"}, Admin: []string{"root"}},
		{Name: "other", Repositories: Patterns{"base/**"}, Pull: []string{"anonymous"}},
	}}
	var lines []string
	for _, p := range a.PermissionsIn("home/bob/app", nil, func(name string) User { return User{Name: name} }) {
		lines = append(lines, fmt.Sprint(p.Client, p.Actions, p.Reason))
	}
	require.Equal(t, []string{"bob[pull push]rule home", "group:admins[delete]rule cleanup"}, lines)
}
