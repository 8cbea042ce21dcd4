//go:build e2e

package chart

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestTeamsReplaceTheRuleForAllUsers(t *testing.T) {
	r := render(t, []string{`
url: https://registry.example.com
auth: {teams: true}
scanner: {enabled: true, image: scanner, existingSecret: scanner}
probe: {enabled: true, existingSecret: probe}`})
	requireStart(t, r)

	settings := r.settings(t)
	require.Equal(t, "teams", settings.Config.Policy.Teams.Prefix)
	require.True(t, settings.Policy.Access.HasAccounts())
	require.Empty(t, settings.Policy.Retention)
	require.Empty(t, settings.AccessRisks())
	for _, c := range []struct {
		user       string
		action     policy.Action
		repository string
		want       bool
	}{
		{"bob", policy.Pull, "teams/shop/app", false},
		{"bob", policy.Push, "app", false},
		{"admin", policy.Push, "teams/shop/app", true},
		{"admin", policy.Delete, "app", true},
		{"robot:scanner", policy.Scan, "teams/shop/app", true},
		{"robot:probe", policy.Push, "monitoring/probe", true},
	} {
		_, allowed := settings.Policy.Access.Allows(policy.User{Name: c.user}, c.repository, c.action)
		require.Equal(t, c.want, allowed, "%+v", c)
	}
}

func TestKeysOfTeamsKeepTheDefaultPrefix(t *testing.T) {
	r := render(t, []string{`
url: https://registry.example.com
auth: {teams: true}
config:
  policy:
    teams: {namespaces: [shop]}
    quotas: [{name: each team, prefix: "teams/{team}", bytes: 1GiB, except: [teams/models]}]`})
	rules := r.settings(t).Policy
	require.Equal(t, []string{"shop", "teams/bank"}, []string{rules.Access.NamespaceOf("shop"), rules.Access.NamespaceOf("bank")})
	require.Len(t, rules.Scopes("teams/bank/app"), 1)
	require.Empty(t, rules.Scopes("teams/models/app"))
}
