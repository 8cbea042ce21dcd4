package config_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const issuers = `
auth:
  oidc:
    - {name: company, issuer: "https://sso.example.com", audience: r, groups: groups, users: true}
    - {name: github, issuer: "https://ci.example.com", audience: r, users: true}
`

// Probable mistakes are reported with their line. They do not prevent a start, because an earlier
// version started despite them.
func TestTolerated(t *testing.T) {
	passwords := filetest.Temp(t, "htpasswd", "alice:$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i\n")
	local := "\nauth: {htpasswd: {realm: r, path: " + passwords + "}}\n"
	immutable := func(tags string) string {
		return "policy: {immutable: [{name: a, repositories: ['**'], tags: " + tags + "}]}"
	}
	in := func(repositories string) string {
		return "policy: {quotas: [{name: a, tags: 1, repositories: " + repositories + "}]}"
	}
	pull := func(clients string) string {
		return "policy: {groups: {leads: [alice]}, access: [{name: a, repositories: [b], pull: " + clients + "}]}"
	}
	warnings := map[string]string{
		"notifications: {endpoints: [{name: a, url: 'http://localhost', tags: ['*.sig']}]}":                 "does not select signatures",
		"notifications: {endpoints: [{name: a, url: 'http://localhost', headers: {'Authorization: a b'}}]}": "a header has no value",

		in("['prod**']"): "write prod*/** to match them, or else prod*",
		issuers + pull("['github:repo:acme/shop:**']"): "write github:repo:acme/shop:*/** to match them",

		pull("[bob]"): "bob cannot log in without auth.htpasswd",
		issuers + "policy: {access: [{name: a, repositories: [b], delete: [users]}]}": "delete: no effect without storage.delete.enabled",
		issuers + "policy: {access: [], teams: {prefix: t, retention: true}}":         "retention: no effect without storage.delete.enabled",
	}
	mistakes := map[string]string{
		immutable("['release-.*']"):  "write release-* or, for a dot, release-[.]*",
		immutable("['v.*']"):         "write v* or",
		immutable(`['v\d.*']`):       "not a regular expression: * matches any characters, and [0-9] a digit",
		immutable("['v[0-9]{1,3}']"): "not a regular expression",
		immutable("['{latest}']"):    "{latest} is the same as latest",
		immutable("['{v*,a/b}']"):    `no tag name contains "/"`,
		"policy:\n  immutable:\n    - name: a\n      repositories: [a]\n      tags:\n        - v*\n        - 'v.*'": ":9: policy.immutable[0].tags: bad value \"v.*\"",
		in("['{team,Team}/**']"):         "lower case; write {team,team}/**",
		in("['home/{user}/*']"):          "{user} is the same as user",
		in("[registry.example.com/a/b]"): "no repository here has this name; write a/b",
		in("[docker.io/alpine]") + "\nmirror: {registries: [{name: docker.io}]}": "write docker.io/library/alpine",
		"policy: {quotas: [{name: a, prefix: registry.example.com/a, tags: 1}]}": "policy.quotas[0].prefix: bad value \"registry.example.com/a\": no repository here has this name; write a",
		"policy: {quotas: [{name: a, prefix: a, bytes: 500}]}":                   "500 is 500 bytes; write the unit, as in 500GiB or 500B",
		"mirror: {space: 500, registries: [{name: quay.io}]}":                    "mirror.space: 500 is 500 bytes",
		"http: {secret: “abc”}":                                                  "http.secret: typographic quotes are part of the value",
		"http: {maxchunk: 100}":                                                  "http.maxchunk: 100 is 100 bytes",

		"notifications: {endpoints: [{name: a, url: 'http://localhost', tags: []}]}":         "an empty list selects everything",
		"notifications: {endpoints: [{name: a, url: 'http://localhost', repositories: []}]}": "an empty list selects everything",
		"mirror: {registries: [{name: a.example, repositories: []}]}":                        "an empty list selects everything",
		"follow: [{name: a, url: 'https://a.example', tags: []}]":                            "an empty list selects everything",
		"policy: {quotas: [{name: a, prefix: a, bytes: 1GiB, tags: 0}]}":                     "0 means no limit",
		"mirror: {platforms: [], registries: [{name: a.example}]}":                           "mirror.platforms: an empty list selects everything",

		in("['shop/-app']"): "a component of a repository name cannot start with",
		"mirror: {platforms: [linux/amd46], registries: [{name: quay.io}]}":                                         "mirror.platforms: no image is for amd46; did you mean amd64?",
		"validation: {manifests: {indexes: {platforms: list, platformlist: [{os: linux, architecture: x86_64}]}}}":  "write amd64",
		"validation: {manifests: {indexes: {platforms: list, platformlist: [{os: Linux, architecture: arm64}]}}}":   "did you mean linux?",
		"validation: {manifests: {urls: {deny: ['^example[.]com/']}}}":                                              "addresses begin with http:// or https://",
		"notifications: {endpoints: [{name: a, url: 'http://localhost', ignore: {actions: [pulls]}}]}":              "ignore.actions: bad value \"pulls\": no event has this action; did you mean pull?",
		"notifications: {endpoints: [{name: a, url: 'http://localhost', ignore: {mediatypes: ['application/*']}}]}": "expected a whole media type",

		issuers + pull("['company:']"):                "a name is missing after the colon",
		issuers + pull("['group:company:']"):          "a name is missing after the colon",
		issuers + pull("['robot:shop ci']"):           "names of robots have only letters",
		issuers + pull("['Company:ann']"):             "Company is not an issuer in auth.oidc; did you mean company?",
		issuers + pull("['robots:ci']"):               "did you mean robot?",
		issuers + pull("['group:keycloak:staff']"):    "keycloak is not an issuer in auth.oidc; known are company, github, robot",
		issuers + pull("['group:github:staff']"):      "the issuer github has no key groups in auth.oidc",
		issuers + pull("['group:robot:ci']"):          "robots have no groups",
		issuers + pull("[ann]"):                       "there are no users without an issuer; write company:ann for one of company",
		issuers + pull("['*']"):                       "anonymous stands for everybody, and users for all with a login",
		issuers + pull(`["company:ACME\bob"]`):        "write \\\\ for a backslash",
		issuers + pull(`['company:ACME\*']`):          "write \\\\ for a backslash before a pattern",
		issuers + pull("group:company:Domain Admins"): `"group:company:Domain" and "Admins" are two names here; write a list`,
		local + pull("[everyone]"):                    "anonymous stands for everybody",
		local + pull("[Users]"):                       "users for all with a login",
		local + pull("[leads]"):                       "write group:leads for the group",
		local + pull("['user:alice']"):                "write alice",
		local + pull("['!alice']"):                    "exclusions are not supported",
		strings.Replace(local+pull("[alice]"), "leads: [alice]", "leads: [Everybody]", 1): "policy.groups.leads: bad value \"Everybody\"",
	}
	all := maps.Clone(mistakes)
	maps.Copy(all, warnings)
	for text, want := range all {
		_, isWarning := warnings[text]
		if !strings.Contains(text, "http:") {
			text += "\nhttp: {host: 'https://registry.example.com'}"
		}
		path := file(t, embedded+text+"\n")
		s, err := config.Load(path)
		if !assertNoError(t, err, text) {
			continue
		}
		report := strings.Join(s.Tolerated, "\n")
		if isWarning {
			require.NotContains(t, report, want, text)
			report = strings.Join(s.Warnings, "\n")
		}
		require.Contains(t, report, want, text)
		require.Contains(t, report, path+":", text)
	}
}

// A value that is only unusual causes a warning, and an ordinary one causes nothing.
func TestWarningsForUnusualValues(t *testing.T) {
	s := mustLoad(t, embedded+issuers+"policy: {access: [{name: a, repositories: [b], pull: [\"group:company:Domain\u00a0Admins\"]}]}\n")
	require.Empty(t, s.Tolerated)
	require.Len(t, s.Warnings, 1)
	require.Contains(t, s.Warnings[0], "no-break space")

	s, err := config.Load(file(t, embedded+`validation: {manifests: {urls: {allow: ['^https?://a', '^h', '^(http|ftp)://', 'example'], deny: ['^http://', '^.*b']}}}
notifications: {endpoints: [{name: a, url: 'http://localhost', ignore: {actions: [pull, mount], mediatypes: [application/octet-stream]}}]}
mirror: {images: [quay.io/a/b:1], platforms: [linux/x86_64, Windows/amd64, linux/arm/v7], registries: [{name: quay.io, username: a, password: b, private: ['a/**']}]}
policy: {immutable: [{name: a, repositories: ['**'], tags: ['v*'], except: ['*-dev', v1-test]}]}
`))
	require.NoError(t, err)
	require.Empty(t, s.Tolerated)
	require.Empty(t, s.Warnings)
}

// Names of users that exist, or may exist soon, are not reported as mistakes.
func TestClientsThatExist(t *testing.T) {
	passwords := filepath.Join(t.TempDir(), "htpasswd")
	const hash = ":$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i\n"
	require.NoError(t, os.WriteFile(passwords, []byte("alice"+hash+"ci-1"+hash+"everyone"+hash), 0o600))
	access := func(clients string) *config.Settings {
		path := file(t, embedded+issuers+"  htpasswd: {realm: r, path: "+passwords+"}\npolicy: {access: [{name: a, repositories: [b], push: "+clients+"}]}\n")
		s, err := config.Load(path)
		require.NoError(t, err, clients)
		require.Empty(t, s.Tolerated, clients)
		return s
	}
	s := access(`[alice, "ci-*", "*", everyone, users, "robot:*", "github:acme/*", "group:company:Domain Admins", "group:company:cn=a,dc=b"]`)
	require.Empty(t, s.Warnings)
	s = access("[alice, bob, carol, dave]")
	require.Len(t, s.Warnings, 1)
	require.Contains(t, s.Warnings[0], "push: bob: no user in "+passwords+" has this name yet (and 2 others)")
	s = access("[alice, alise]")
	require.Len(t, s.Warnings, 1)
	require.Contains(t, s.Warnings[0], "policy.access[0].push: alise: no user in "+passwords+" has this name yet; did you mean alice?")

	// A token server has users that the registry does not know.
	certificate, _ := keyPair(t)
	s = mustLoad(t, embedded+"auth: {token: {realm: 'https://a', issuer: b, service: c, rootcertbundle: "+certificate+"}}\npolicy: {access: [{name: a, repositories: [b], push: [everyone, bob]}]}\n")
	require.Empty(t, s.Tolerated)
	require.Empty(t, s.Warnings)
}

// Exclusions such as "!bob" are refused in a list of clients. If the exclusion were ignored, the
// list would give bob the access that it was meant to deny.
func TestExclusionsAreRefused(t *testing.T) {
	for _, text := range []string{
		"access: [{name: a, repositories: [b], push: [users, '!bob']}]",
		"access: [{name: a, admin: ['!group:all', alice]}], groups: {all: [bob]}",
		"access: [], groups: {all: [users, '!bob']}",
	} {
		_, err := config.Load(file(t, embedded+"policy: {"+text+"}\n"))
		require.ErrorContains(t, err, "exclusions are not supported; list the permitted users", text)
	}
}

// Names from an identity provider are not split at spaces, so a member of "Admins" is not in
// "Domain Admins".
func TestNamesWithSpaces(t *testing.T) {
	const rules = "policy: {access: [{name: a, repositories: [a], pull: [users]}]}"
	for claim, want := range map[string][]string{
		"['Domain Admins']":  {"Domain Admins"},
		"Domain Admins":      {"Domain Admins"},
		"'[Domain Admins]'":  {"Domain Admins"},
		"['cn=a,dc=b', c d]": {"cn=a,dc=b", "c d"},
		"'cn=a,dc=b'":        {"cn=a,dc=b"},
		"1 2":                {"1", "2"},
		"'1, 2'":             {"1", "2"},
		"0123":               {"0123"},
		"True":               {"True", "true"},
		"no":                 {"no", "false"},
	} {
		s, err := config.Load(file(t, embedded+strings.Replace(issuers, "groups: groups", "claims: {x: "+claim+"}", 1)+rules))
		require.NoError(t, err, claim)
		require.Equal(t, want, s.Config.Auth.OIDC[0].Claims["x"], claim)
		one := strings.Trim(claim, "'[]") == want[0] && strings.ContainsAny(want[0], " ,") && !strings.HasPrefix(claim, "[")
		require.Equal(t, one, len(s.Warnings) > 0, "%s: %s", claim, s.Warnings)
	}
	for clients, want := range map[string][]string{
		"alice,bob": {"alice", "bob"}, "alice, bob": {"alice", "bob"}, "robot:a,robot:b": {"robot:a", "robot:b"}, "robot:a,alice": {"robot:a", "alice"},
		"group:company:cn=a,dc=b": {"group:company:cn=a,dc=b"}, "company:a,company:b": {"company:a", "company:b"}, "'{alice, bob}'": {"{alice,bob}"},
		`['company:ACME\ann']`: {`company:ACME\\ann`}, `['company:ACME\\ann']`: {`company:ACME\\ann`}, `['company:a\[b']`: {`company:a\[b`},
	} {
		s, err := config.Load(file(t, embedded+issuers+"policy: {access: [{name: a, repositories: [b], pull: "+clients+"}]}\n"))
		if strings.Contains(clients, ",") && !strings.Contains(clients, "'") {
			s, err = config.Load(file(t, embedded+issuers+"policy: {access: [{name: a, repositories: [b], pull: '"+clients+"'}]}\n"))
		}
		require.NoError(t, err, clients)
		require.Equal(t, want, s.Policy.Access.Rules[0].Pull, clients)
	}
	ann := &policy.Access{Rules: []policy.AccessRule{{Name: "a", Repositories: policy.Patterns{"b"}, Push: []string{`company:ACME\\ann`}}}}
	_, ok := ann.Allows(policy.User{Name: `company:ACME\ann`}, "b", policy.Push)
	require.True(t, ok)
}

// The error for a key in the wrong section names the right section.
func TestKeysInTheWrongSection(t *testing.T) {
	for text, want := range map[string]string{
		"tls: {certificate: a}":  ":3: tls: unknown key; did you mean http.tls?",
		"htpasswd: {path: a}":    ": htpasswd: unknown key; did you mean auth.htpasswd?",
		"quotas: []":             ": quotas: unknown key; did you mean policy.quotas?",
		"http: {certificate: a}": ": http.certificate: unknown key; did you mean http.tls.certificate?",
		"tag: 1":                 ": tag: unknown key; did you mean tags?",
		"proxy: {ttl: 7}":        "such as 7d",
		"mirror: {registries: [{name: quay.io, keep: 90}]}": "such as 90d",
	} {
		_, err := config.Load(file(t, embedded+text+"\n"))
		require.ErrorContains(t, err, want, text)
	}
	s, err := config.Load(file(t, embedded+"compatibility: {schema1: {enabled: false}}\nreporting: {bugsnag: {apikey: a}}\n"))
	require.NoError(t, err, "registry:2 has these keys")
	require.Empty(t, s.Warnings)
}
