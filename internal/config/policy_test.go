package config_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestPolicy(t *testing.T) {
	s, err := config.Load(file(t, embedded+`
policy:
  immutable:
    - {name: releases, repositories: [library/*], tags: ["v*"], except: ["*-dev"]}
  quotas:
    - {name: each, repositories: ["**"], tags: 1000}
    - {name: team, prefix: team, bytes: 500GiB}
  retention:
    - {name: nightly, repositories: ["ci/**"], tags: ["nightly-*"], newest: 10, newestimages: 3, pushed: 30d, pulled: 720h, untagged: 7d, digesttagged: true, bytes: 2GiB}
`))
	require.NoError(t, err)
	require.Equal(t, &policy.Rules{
		Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"library/*"}, Tags: policy.Patterns{"v*"}, Except: policy.Patterns{"*-dev"}}},
		Quotas: []policy.Quota{
			{Name: "each", Repositories: policy.Patterns{"**"}, Tags: 1000},
			{Name: "team", Prefix: "team", Bytes: 500 << 30},
		},
		Retention: []policy.Retention{{
			Name: "nightly", Repositories: policy.Patterns{"ci/**"}, Tags: policy.Patterns{"nightly-*"}, Newest: 10, NewestImages: 3, Bytes: 2 << 30,
			Pushed: 30 * 24 * time.Hour, Pulled: 30 * 24 * time.Hour, Untagged: 7 * 24 * time.Hour, DigestTagged: true,
		}},
	}, s.Policy)
	require.NotEmpty(t, s.File)
}

// The members of a cluster compare their policies as JSON, also with those of earlier versions.
func TestUnsetDigestTaggedLeavesThePolicyUnchanged(t *testing.T) {
	const earlier = `[{"Name":"a","Repositories":["a"],"Tags":null,"Except":null,"Newest":0,"Pushed":0,"Pulled":0,"Untagged":3600000000000}]`
	for keys, isSame := range map[string]bool{"": true, ", digesttagged: false": true, ", digesttagged: true": false} {
		s, err := config.Load(file(t, withStorage("policy: {retention: [{name: a, repositories: [a], untagged: 1h"+keys+"}]}")))
		require.NoError(t, err)
		text, err := json.Marshal(s.Config.Policy.Retention)
		require.NoError(t, err)
		require.Equal(t, isSame, string(text) == earlier, "%s", text)
	}
}

func TestMistakenBudgetIsRefused(t *testing.T) {
	for keys, want := range map[string]string{`tags: ["*"], bytes: 200`: "with its unit", `tags: ["*"], bytes: 0`: "with its unit", "bytes: 2GiB, untagged: 2d": "retention[0].tags"} {
		_, err := config.Load(file(t, withStorage("policy: {retention: [{name: a, repositories: [a], "+keys+"}]}")))
		require.ErrorContains(t, err, want, keys)
	}
}

const rulesOfAccess = `
policy:
  groups:
    leads: [alice, "robot:shop-*"]
    nobody:
  access:
    - {name: public, repositories: ["public/**"], pull: anonymous, push: ["group:leads", "group:entra:Web, and more"]}
    - {name: home, repositories: ["home/{user}/**"], push: [users], delete: [users]}
    - {name: operators, admin: [root]}
`

func TestAccessRules(t *testing.T) {
	want := &policy.Access{
		Groups: map[string][]string{"leads": {"alice", "robot:shop-*"}, "nobody": nil},
		Rules: []policy.AccessRule{
			{Name: "public", Repositories: policy.Patterns{"public/**"}, Pull: []string{"anonymous"}, Push: []string{"group:leads", "group:entra:Web, and more"}},
			{Name: "home", Repositories: policy.Patterns{"home/{user}/**"}, Push: []string{"users"}, Delete: []string{"users"}},
			{Name: "operators", Admin: []string{"root"}},
		},
	}
	want.IndexGroups()
	s := mustLoad(t, embedded+rulesOfAccess)
	require.Equal(t, want, s.Policy.Access)

	s, err := config.Load(file(t, embedded+"proxy: {remoteurl: https://registry.example.org}\n"+rulesOfAccess))
	require.NoError(t, err, "a mirror has rules of access, too")
	require.Equal(t, want, s.Policy.Access)

	for text, denies := range map[string]bool{
		"": false, "policy:": false, "policy: {immutable: []}": false,
		"policy: {access: []}": true, "policy: {access: }": true, "policy:\n  access:\n  # - {name: a}": true,
	} {
		s = mustLoad(t, embedded+text+"\n")
		require.Equal(t, denies, s.Policy.Access != nil, text)
	}
}

// Access rules require http.host, because clients are told where to send their password, and that
// address must not be guessed.
func TestAccessNeedsHost(t *testing.T) {
	certificate, key := keyPair(t)
	storage := "\nversion: 0.1\nstorage: {elliptics: {embedded: /data}}\npolicy: {access: []}\n"
	for http, good := range map[string]bool{
		"{addr: ':5000'}":                                     false,
		"{addr: '10.0.0.1:5000'}":                             false,
		"{addr: /run/registry.sock, net: unix}":               false,
		"{addr: '127.0.0.1:5000'}":                            true,
		"{addr: 'localhost:5000'}":                            true,
		"{addr: '[::1]:5000'}":                                true,
		"{addr: ':5000', host: 'https://r.example'}":          true,
		"{addr: ':5000', tls: {certificate: C, key: K}}":      true,
		"{addr: /run/r, net: unix, host: 'http://r.example'}": true,
	} {
		_, err := config.Load(file(t, "http: "+strings.NewReplacer("C", certificate, "K", key).Replace(http)+storage))
		if good {
			require.NoError(t, err, http)
		} else {
			require.ErrorContains(t, err, "http.host: missing; policy.access needs", http)
		}
	}
}

func TestBadPolicies(t *testing.T) {
	for text, want := range map[string]string{
		"{immutible: []}":                    "policy.immutible: unknown key; did you mean immutable?",
		"[]":                                 "policy: bad value; expected the keys access, groups, immutable, pull, quotas, repository, retention",
		"{immutable: [{name: a, tag: [x]}]}": "policy.immutable[0].tag: unknown key; did you mean tags?",
		"{immutable: [{repositories: [a], tags: [b]}]}":                                       "policy.immutable[0].name: missing; it appears in error messages and the log",
		"{immutable: [{name: a, tags: [b]}]}":                                                 "policy.immutable[0].repositories: missing; give patterns",
		"{immutable: [{name: a, repositories: [a]}]}":                                         "policy.immutable[0].tags: missing; give patterns, such as [\"v*\", latest]",
		"{quotas: [{name: a, repositories: ['[']}]}":                                          `policy.quotas[0].repositories: bad value "[": check its brackets`,
		"{quotas: [{name: a, bytes: 1GiB}]}":                                                  "policy.quotas[0].repositories: missing; give repositories for a quota of each, or prefix",
		"{quotas: [{name: a, prefix: x, repositories: [y], tags: 1}]}":                        "policy.quotas[0].prefix: bad value \"x\"; expected either prefix or repositories",
		"{quotas: [{name: a, prefix: x}]}":                                                    "policy.quotas[0].bytes: missing; give it, or tags, or both",
		"{quotas: [{name: a, prefix: x, bytes: 1XB}]}":                                        `policy.quotas[0].bytes: bad value "1XB"; expected bytes, such as 500GiB`,
		"{quotas: [{name: a, prefix: 'x/*', tags: 1}]}":                                       `policy.quotas[0].prefix: bad value "x/*"; expected the first part of repository names`,
		"{quotas: [{name: a, prefix: x, tags: many}]}":                                        `policy.quotas[0].tags: bad value "many"; expected a number`,
		"{retention: [{name: a, repositories: [a]}]}":                                         "policy.retention[0].newest: missing; select the tags to keep",
		"{retention: [{name: a, repositories: [a], newest: 1}]}":                              "policy.retention[0].tags: missing; give patterns",
		"{retention: [{name: a, repositories: [a], tags: [x], untagged: 1d}]}":                "policy.retention[0].newest: missing; the rule names tags",
		"{retention: [{name: a, repositories: [a], tags: [b], pulled: 1h}]}":                  `policy.retention[0].pulled: bad value "1h"; expected a time of at least 2 days, such as 30d or 720h`,
		"{retention: [{name: a, repositories: [a], tags: [b], pushed: 30}]}":                  `policy.retention[0].pushed: bad value "30"; expected a duration with its unit, such as 30d`,
		"{quotas: [{name: a, prefix: x, tags: 1}, {name: a, prefix: y, tags: 1}]}":            `policy.quotas[1].name: bad value "a"; expected a name that no other rule in policy.quotas has`,
		"{access: [{repositories: [a], pull: [b]}]}":                                          "policy.access[0].name: missing",
		"{access: [{name: a, pull: [b]}]}":                                                    "policy.access[0].repositories: missing; give patterns",
		"{access: [{name: a, repositories: [b]}]}":                                            "policy.access[0].pull: missing; grant at least one permission",
		"{access: [{name: a, repositories: [b], admin: [c]}]}":                                "policy.access[0].admin: applies to the whole registry",
		"{access: [{name: a, repositories: ['b/**'], push: [c], admin: [c]}]}":                "policy.access[0].admin: applies to the whole registry",
		"{access: [{name: a, repositories: [b], pull: ['alice, bob']}]}":                      "policy.access[0].pull: bad value \"alice, bob\": this entry is read as a single name; write several names as a list",
		"{robots: [{name: a, robots: [b], managers: [c]}]}":                                   "policy.robots: requires policy.access",
		"{access: [], robots: [{name: a, managers: [c]}]}":                                    "policy.robots[0].robots: missing",
		"{access: [], robots: [{name: a, robots: [b]}]}":                                      "policy.robots[0].managers: missing",
		"{access: [], robots: [{name: a, robots: ['b@c'], expires: 1d}]}":                     `no robot name contains "@"`,
		"{access: [], robots: [{name: a, robots: [b], expires: 0s}]}":                         "policy.robots[0].expires: bad value",
		"{access: [], robots: [{name: a, robots: [b], managers: [anonymous]}]}":               "requires a password or a sign-in",
		"{access: [], robots: [{name: a, robots: [b], managers: ['robot:c']}]}":               "requires a password or a sign-in",
		"{access: [], robots: [{name: a, robots: [b], managers: ['group:c']}]}":               `group "c" is not in policy.groups`,
		"{access: [{name: a, admin: [anonymous]}]}":                                           `policy.access[0].admin: bad value "anonymous"; expected users who log in`,
		"{access: [{name: a, repositories: ['x-{user}'], pull: [b]}]}":                        "policy.access[0].repositories: bad value \"x-{user}\": {user} must be a whole component",
		"{access: [{name: a, repositories: [b], pull: ['group:led']}], groups: {leads: [c]}}": `policy.access[0].pull: group "led" is not in policy.groups; did you mean leads?`,
		"{access: [], groups: {a: ['group:b'], b: [c]}}":                                      `policy.groups.a: group "b" cannot be a member`,
		"{access: [], groups: [a]}":                                                           "policy.groups: bad value; expected names with a list each, such as leads: [alice, bob]",
		"{access: [], groups: {'a:b': [c]}}":                                                  "policy.groups.a:b: the name of a local group",
		"{access: [], groups: {a: ['*:b']}}":                                                  `policy.groups.a: bad value "*:b": *: wildcards are only allowed`,
	} {
		_, err := config.Load(file(t, embedded+"policy: "+text+"\n"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\nis refused with %v\nexpected %s", text, err, want)
		}
	}
	_, err := config.Load(file(t, embedded+"proxy: {remoteurl: https://registry.example.org}\npolicy: {quotas: [{name: a, prefix: x, tags: 1}]}\n"))
	require.ErrorContains(t, err, "policy: a pull-through cache has no policies")
}

func TestRuleNamesAreUniqueWithinTheirSection(t *testing.T) {
	mustLoad(t, embedded+"policy: {quotas: [{name: a, prefix: x, tags: 1}], immutable: [{name: a, repositories: [a], tags: [b]}]}\n")
}
