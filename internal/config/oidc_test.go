package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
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
