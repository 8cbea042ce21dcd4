package config_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestOIDC(t *testing.T) {
	s, err := config.Load(file(t, embedded+`
http: {host: https://registry.example.org}
auth:
  oidc:
    - name: github
      issuer: https://token.actions.githubusercontent.com
      audience: registry.example.org
      claims: {repository_owner_id: 0123456789, ref: [refs/heads/main, refs/heads/next]}
      user: repository
    - {name: company, issuer: http://localhost:8080/realms/acme, audience: registry, signin: true, clientsecret: 1234, scopes: groups}
policy: {access: [{name: all, repositories: ["**"], push: [users]}]}
`))
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
	require.Equal(t, []string{"company"}, s.Policy.Access.SignInIssuers)
	require.Equal(t, "oidc", s.Config.Auth.Type())
	require.Equal(t, []config.OIDC{
		{
			Name: "github", Issuer: "https://token.actions.githubusercontent.com", Audience: "registry.example.org", User: "repository",
			Claims: map[string][]string{"repository_owner_id": {"0123456789"}, "ref": {"refs/heads/main", "refs/heads/next"}},
		},
		{Name: "company", Issuer: "http://localhost:8080/realms/acme", Audience: "registry", SignIn: true, ClientSecret: "1234", Scopes: []string{"groups"}},
	}, s.Config.Auth.OIDC)
}

// The configuration of an OIDC issuer is rejected if it would let everyone log in, or no one.
func TestBadOIDC(t *testing.T) {
	const good = "name: a, issuer: 'https://i.example', audience: r"
	for text, want := range map[string]string{
		"": "auth.oidc: missing; give an issuer",
		"{issuer: 'https://i.example', audience: r}":              "auth.oidc[0].name: missing",
		"{name: a, audience: r}":                                  "auth.oidc[0].issuer: missing",
		"{name: a, issuer: 'https://i.example'}":                  "auth.oidc[0].audience: missing",
		"{name: group, issuer: 'https://i.example', audience: r}": `auth.oidc[0].name: bad value "group": group is a reserved word in access rules`,
		"{name: 'a:b', issuer: 'https://i.example', audience: r}": `auth.oidc[0].name: bad value "a:b": the name of an issuer consists of`,
		"{" + good + "}":                                                       "auth.oidc: requires policy.access",
		"{" + good + "}, {" + good + "}":                                       `auth.oidc[1].name: bad value "a"; expected a name that no other issuer has`,
		"{name: a, issuer: 'http://i.example', audience: r}":                   "auth.oidc[0].issuer: bad value \"http://i.example\"; expected an https address",
		"{name: a, issuer: i.example, audience: r}":                            "auth.oidc[0].issuer: bad value \"i.example\"; expected an address",
		"{" + good + ", signin: true}":                                         "http.host: missing; auth.oidc.signin needs",
		"{" + good + ", claims: {x: []}}":                                      "auth.oidc[0].claims.x: missing; give the required value",
		"{" + good + ", claims: {x: }}":                                        "auth.oidc[0].claims.x: missing; give the required value",
		"{" + good + ", claims: [x]}":                                          "auth.oidc[0].claims: bad value; expected names with a list each",
		"{" + good + ", ca: /no/such/file}":                                    "auth.oidc[0].ca: open /no/such/file",
		"{" + good + ", jwks: 'http://i.example/keys'}":                        "auth.oidc[0].jwks: bad value \"http://i.example/keys\"; expected a file, or an https address",
		"{" + good + ", jwks: keys.json, signin: true}":                        "auth.oidc[0].jwks: the browser sign-in needs",
		"{" + good + ", claim: x}":                                             "auth.oidc[0].claim: unknown key; did you mean claims?",
		"{name: g, issuer: 'https://accounts.google.com', audience: r}":        "auth.oidc[0].claims.hd: missing; accounts.google.com issues tokens for this registry to anybody",
		"{name: g, issuer: 'https://gitlab.com', audience: r, claims: {a: b}}": "auth.oidc[0].claims.namespace_id: missing",
		"{name: g, issuer: 'https://token.actions.githubusercontent.com', audience: r, claims: {repository: acme/app}}": "auth.oidc[0].claims.repository_owner_id: missing",
		"{name: a, issuer: 'https://i.example/.well-known/openid-configuration', audience: r}":                          "expected the address before /.well-known",
	} {
		_, err := config.Load(file(t, embedded+"auth: {oidc: ["+text+"]}\n"))
		require.ErrorContains(t, err, want, text)
	}
}

func TestClaimsThatRestrictPublicIssuers(t *testing.T) {
	for issuer, isAccepted := range map[string]bool{
		"https://accounts.google.com, claims: {sub: [112010400000000710080]}":         true,
		"https://accounts.google.com, claims: {sub: []}":                              false,
		"https://accounts.google.com, claims: {groups_direct: acme}":                  false,
		"https://gitlab.com, claims: {sub: 42}":                                       true,
		"https://gitlab.com, claims: {groups_direct: [acme, acme/shop]}":              true,
		"https://token.actions.githubusercontent.com, claims: {sub: 'repo:acme/app'}": false,
	} {
		_, err := config.Load(file(t, embedded+"policy: {access: []}\nauth: {oidc: [{name: sso, audience: registry, issuer: "+issuer+"}]}\n"))
		require.Equal(t, isAccepted, err == nil, "%s: %v", issuer, err)
	}
}

func loadIssuer(t *testing.T, keys, rules string) *config.Settings {
	t.Helper()
	return mustLoad(t, embedded+"http: {host: 'https://r.example'}\nauth: {oidc: [{name: sso, audience: r, "+keys+"}]}\npolicy: {"+rules+"}\n")
}

func TestClaimsThatEarlierVersionsDidNotNeed(t *testing.T) {
	for keys, want := range map[string]string{
		"issuer: 'https://agent.buildkite.com'":                                        "auth.oidc[0].claims.organization_id: missing",
		"issuer: 'https://agent.buildkite.com', claims: {organization_slug: acme}":     "",
		"issuer: 'https://gitlab.com', claims: {namespace_id: [7, 8]}":                 "add this to claims: job_namespace_id: [7, 8]",
		"issuer: 'https://gitlab.com', claims: {namespace_id: 7, job_namespace_id: 7}": "",
		"issuer: 'https://gitlab.example', claims: {namespace_id: 7}":                  "",
	} {
		report := strings.Join(loadIssuer(t, keys, "access: []").Tolerated, "\n")
		require.Contains(t, report, want, keys)
		require.Equal(t, want == "", report == "", keys)
	}
}

type oneTeam policy.Team

func (t *oneTeam) Teams() map[string]*policy.Team {
	return map[string]*policy.Team{t.Name: (*policy.Team)(t)}
}
func (*oneTeam) Err() error { return nil }

func TestIssuersCountAsUsersOnlyOnPurpose(t *testing.T) {
	const rules = `teams: {prefix: teams}, groups: {all: [users]}, access: [{name: a, repositories: [app], push: [users]},
  {name: b, repositories: [lib], pull: ["group:all"]}, {name: c, repositories: [public], pull: [anonymous]}, {name: d, repositories: [own], push: ["sso:*"]}]`
	team := &oneTeam{Name: "shop", Namespace: "teams/shop", Members: map[string]policy.Member{policy.EveryLogin: {Role: policy.Reader}}}
	for keys, want := range map[string]struct{ pulls, pushes, isReported bool }{
		"user: sub":                        {isReported: true},
		"claims: {azp: r}":                 {isReported: true},
		"signin: true":                     {isReported: true},
		"signin: true, claims: {hd: acme}": {isReported: true},
		"signin: true, users: false":       {},
		"claims: {org: a}, users: false":   {},
		"claims: {azp: r, org: a}":         {pulls: true},
		"users: true":                      {pulls: true},
		"signin: true, users: true":        {pulls: true, pushes: true},
	} {
		s := loadIssuer(t, "issuer: 'https://i.example', "+keys, rules)
		may := func(action policy.Action, repository string) bool {
			_, ok := s.Policy.Access.Allows(policy.User{Name: "sso:ann", TeamSource: team}, repository, action)
			return ok
		}
		for _, repository := range []string{"app", "lib", "teams/shop/app"} {
			require.Equal(t, want.pulls, may(policy.Pull, repository), "%s: %s", keys, repository)
		}
		require.Equal(t, want.pushes, may(policy.Push, "app"), keys)
		require.True(t, may(policy.Pull, "public") && may(policy.Push, "own"), keys)
		require.Equal(t, want.isReported, len(s.Tolerated) > 0, "%s: %s", keys, s.Tolerated)
		require.NoError(t, s.CheckServedRules(), "the registry still starts")

		compared, err := json.Marshal(s.Config.Auth)
		require.NoError(t, err)
		require.Equal(t, strings.Contains(keys, "users:"), strings.Contains(string(compared), "Users"), "an absent key changes no digest")
	}
}

func TestIssuerMustSayUsersIfThatCanMatter(t *testing.T) {
	for rules, want := range map[string]string{
		`access: [{name: a, repositories: [b], pull: [anonymous, "sso:*"]}]`:                 "",
		`access: [{name: a, repositories: [b], pull: [users]}]`:                              `the rule "a" names "users"`,
		`groups: {all: [users]}, access: [{name: a, admin: ["group:all"]}]`:                  `the rule "a" names "users"`,
		`access: [], robots: [{name: r, robots: ["ci-*"], managers: [users], expires: 30d}]`: `the rule "r" names "users"`,
		`access: [], teams: {prefix: teams}`:                                                 `teams can name "users"`,
	} {
		report := strings.Join(loadIssuer(t, "issuer: 'https://i.example', signin: true", rules).Tolerated, "\n")
		if want == "" {
			require.Empty(t, report)
		} else {
			require.Regexp(t, `auth\.oidc\[0\]\.users: missing; `+want+`.*users: false.*users: true.*claims`, report)
		}
	}
}
