package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// homeLogins returns an auth section with issuers. With local, it also has a password file.
func homeLogins(t *testing.T, local bool) string {
	text := issuers + `    - {name: mail, issuer: "https://mail.example.com", audience: r, user: email, users: false}
    - {name: k8s, issuer: "https://kubernetes.default.svc", audience: r, users: false}
`
	if !local {
		return text
	}
	passwords := filetest.Temp(t, "htpasswd", "alice:$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i\n")
	return text + "  htpasswd: {realm: r, path: " + passwords + "}\n"
}

func TestUserFrom(t *testing.T) {
	const local = `{name: local, repositories: ["home/{user}/**"], push: [users]}, `
	rule := func(issuer, pattern, clients string) string {
		return "{name: " + issuer + ", userfrom: " + issuer + ", repositories: ['" + pattern + "'], push: [" + clients + "]}, "
	}
	people := rule("company", "people/{user}/**", "'company:*'")
	for _, c := range []struct {
		passwords               bool
		rules, refusal, warning string
	}{
		{passwords: true, rules: local + people + rule("github", "ci/{user}/**", "'github:*'")},
		{passwords: true, rules: people + "{name: staff, userfrom: company, repositories: ['people/{user}/*'], pull: ['group:company:staff']}"},
		{passwords: true, rules: people + "{name: all, repositories: ['**'], pull: [alice]}"},
		{rules: rule("company", "home/{user}/**", "users")},

		{passwords: true, rules: rule("company", "home/{user}/**", "users"), refusal: `userfrom: the entry "users" includes local users`},
		{passwords: true, rules: rule("company", "home/{user}/**", "anonymous"), refusal: "includes local users"},
		{passwords: true, rules: rule("company", "home/{user}/**", "'group:leads'"), refusal: "includes local users"},
		{rules: local + rule("company", "home/{user}", "users"), refusal: `home/{user} for the users of company overlaps with home/{user}/** for local users in the rule "local"`},
		{rules: rule("company", "home/company/{user}", "users") + local, refusal: "policy.access[1].repositories: home/{user}/** for local users overlaps"},
		{rules: people + rule("github", "{user}/**", "users"), refusal: "for the users of github overlaps"},
		{rules: rule("compani", "home/{user}", "users"), refusal: `"compani" is not an issuer in auth.oidc; did you mean company?`},
		{rules: rule("robot", "home/{user}", "users"), refusal: `"robot" is not an issuer`},

		{rules: rule("company", "shop/**", "users"), warning: "userfrom: no effect without {user}"},
		{rules: rule("company", "home/{user}", "'company:*', 'robot:ci'"), warning: "the rule gives nothing to robot:ci"},
		{rules: rule("mail", "home/{user}", "users"), warning: "never matches an email address"},
		{rules: rule("k8s", "home/{user}", "users"), warning: "set user of the issuer k8s to kubernetes.io.namespace"},
		{rules: local, warning: "set userfrom"},
	} {
		groups := "{leads: ['company:ann']}"
		if c.passwords {
			groups = "{leads: ['company:ann', alice]}"
		}
		text := embedded + homeLogins(t, c.passwords) + "policy: {groups: " + groups + ", access: [" + c.rules + "]}\n"
		s, err := config.Load(file(t, text))
		if c.refusal != "" {
			assert.ErrorContains(t, err, c.refusal, c.rules)
			continue
		}
		require.NoError(t, err, c.rules)
		report := strings.Join(slices.Concat(s.Tolerated, s.Warnings), "\n")
		assert.Equal(t, c.warning == "", report == "", "%s: %s", c.rules, report)
		assert.Contains(t, report, c.warning, c.rules)
		requireNoGainWithoutUserFrom(t, s.Policy.Access, c.passwords)
	}
}

// requireNoGainWithoutUserFrom checks that a version that ignored the key would grant nothing more.
func requireNoGainWithoutUserFrom(t *testing.T, rules *policy.Access, hasLocalUsers bool) {
	t.Helper()
	older := &policy.Access{Groups: rules.Groups, Rules: slices.Clone(rules.Rules)}
	for i := range older.Rules {
		older.Rules[i].UserFrom = ""
	}
	users := []string{"", "company:alice", "github:alice", "robot:alice"}
	if hasLocalUsers {
		users = append(users, "alice")
	}
	for _, name := range users {
		for _, repository := range []string{"home/alice", "people/alice/app", "ci/alice"} {
			user := policy.User{Name: name}
			require.Subset(t, rules.Permits(user, repository, policy.Pull), older.Permits(user, repository, policy.Pull), "%s in %s", name, repository)
		}
	}
}
