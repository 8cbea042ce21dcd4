package tokens

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestWarnings(t *testing.T) {
	rules := &policy.Access{
		Rules: []policy.AccessRule{
			{Repositories: policy.Patterns{"public/**"}, Pull: []string{"anonymous"}},
			{Repositories: policy.Patterns{"shop/**"}, Pull: []string{"robot:nodes", "robot:old"}, Push: []string{"robot:ci"}, Admin: []string{"robot:ci"}},
		},
		Robots: []policy.RobotRule{{Name: "short", Robots: policy.Patterns{"old"}, Expires: time.Hour}},
	}
	for _, c := range []struct {
		robot, repositories string
		action              policy.Action
		want                string
	}{
		{"ci", "shop/app public/*", policy.Push, ""},
		{"ci", "", policy.Admin, ""},
		{"nodes", "", policy.Pull, ""},
		{"typo", "shop/**", policy.Push, "no rule in policy.access names robot:typo"},
		{"nodes", "", policy.Push, "gives robot:nodes the permission push"},
		{"ci", "shop/** payments/**", policy.Push, "any permission in payments/**"},
		{"ci", "shop**", policy.Push, "write shop*/**"},
		{"ci", "shop/**", policy.Admin, "never has the permission admin"},
		{"old", "", policy.Pull, "lasts longer than"},
	} {
		token := Token{For: robot(c.robot), Limits: &access.Limits{Repositories: strings.Fields(c.repositories), Actions: []policy.Action{c.action}}}
		got := strings.Join(token.Warnings(&policy.Rules{Access: rules}), "\n")
		require.Equal(t, c.want == "", got == "", "%v: %s", c, got)
		require.Contains(t, got, c.want)
	}
}

func TestWarningAboutABareNamespace(t *testing.T) {
	rules := &policy.Rules{Access: &policy.Access{
		TeamPrefix: "teams", Rules: []policy.AccessRule{{Repositories: policy.Patterns{"**"}, Pull: []string{"robot:ci"}}},
	}}
	for pattern, want := range map[string]int{"teams/shop": 1, "teams/shop/**": 0, "teams/shop/app": 0, "teams/**": 0, "shop": 0} {
		token := Token{For: robot("ci"), Limits: &access.Limits{Repositories: []string{pattern}}}
		require.Len(t, token.Warnings(rules), want, pattern)
	}
}

func TestWarningsAboutCreators(t *testing.T) {
	rules := &policy.Rules{Access: &policy.Access{
		Rules:  []policy.AccessRule{{Admin: []string{"root", "robot:ci"}}},
		Robots: []policy.RobotRule{{Robots: policy.Patterns{"ci"}, Managers: []string{"lead"}}},
	}}
	warnings := func(by string, creator Role) string {
		return strings.Join((&Token{For: robot("ci"), By: by, Creator: creator}).Warnings(rules), "")
	}
	require.Contains(t, warnings("lead", Manager), "does not get admin")
	require.Contains(t, warnings("lead", ""), "may be only a manager")
	require.Empty(t, warnings("company:ann", Administrator)+warnings("root", "")+warnings(ByCommand, ""))
}

func TestExpiring(t *testing.T) {
	list, clock := registries(t, kvtest.NewMem(1), 1, Options{})
	s := list[0]
	create := func(owner string, days time.Duration) Token {
		token := Token{For: policy.User{Name: owner}}
		if days > 0 {
			token.Expires = began.Add(days * 24 * time.Hour)
		}
		token, _, err := s.Create(t.Context(), token)
		require.NoError(t, err)
		return token
	}
	late, soon, expired, never := create("alice", 17), create("robot:soon", 16), create("robot:expired", 1), create("robot:never", 0)
	create("github:acme/app", 3)
	create("robot:last", 100)
	_, err := s.Revoke(t.Context(), create("robot:revoked", 3).ID)
	require.NoError(t, err)
	clock.advance(2 * 24 * time.Hour)

	got, err := s.Expiring(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []Token{soon, late}, got)
	for _, token := range []Token{late, soon, expired, never} {
		require.Equal(t, token.ID == soon.ID, token.ExpiresSoon(clock.now()), token.For.Name)
	}
}
