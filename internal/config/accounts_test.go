package config_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestAccounts(t *testing.T) {
	_, err := config.Load(file(t, embedded+"auth: {accounts: {groups: []}}"))
	require.ErrorContains(t, err, "auth.accounts: requires auth.htpasswd")

	users := file(t, "")
	load := func(groups, rules string) *config.Settings {
		return mustLoad(t, embedded+"auth: {htpasswd: {realm: r, path: "+users+"}, accounts: {groups: ["+groups+"]}}\n"+rules)
	}
	s := load("", "")
	require.Contains(t, fmt.Sprint(s.Warnings), "no effect without policy.access")
	require.False(t, s.Policy.Access.HasAccounts())

	const rules = `policy: {groups: {leads: []}, access: [{name: operators, admin: ["group:leads"]}]}`
	bob := policy.User{Name: "bob", Groups: []string{"leads"}}
	mistyped := load("laeds", rules)
	require.Contains(t, fmt.Sprint(mistyped.Warnings), `group "laeds" is not in policy.groups`)
	require.Empty(t, mistyped.Policy.Privilege(bob))

	s = load("leads", rules)
	require.Empty(t, s.Warnings)
	require.Equal(t, "admin", s.Policy.Privilege(bob))
	require.Len(t, s.AccessRisks(), 1)
	require.Contains(t, s.AccessRisks()[0], "hand out admin through the group leads")
	require.Empty(t, mistyped.NeedRestart(s))
}
