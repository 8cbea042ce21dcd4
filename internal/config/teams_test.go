package config_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// policyCase is the content of a policy section, with a part of its error or of its only risk.
type policyCase struct{ policy, refusal, risk string }

// check also requires that a risk is not a warning, for which a strict check would fail.
func (c policyCase) check(t *testing.T) {
	t.Helper()
	const mirror = "mirror: {registries: [{name: a.test}]}\n"
	text := strings.Replace(c.policy, "access: [", "access: [{name: operators, admin: ['company:root']}, ", 1)
	s, err := config.Load(file(t, embedded+issuers+mirror+"policy: {"+text+"}"))
	if c.refusal != "" {
		assert.ErrorContains(t, err, c.refusal, c.policy)
		return
	}
	require.NoError(t, err, c.policy)
	assert.Empty(t, append(s.Warnings, s.Tolerated...), c.policy)
	if risks := s.AccessRisks(); c.risk == "" {
		assert.Empty(t, risks, c.policy)
	} else if assert.Len(t, risks, 1, c.policy) {
		assert.Contains(t, risks[0], c.risk)
	}
}

func TestQuotaExceptions(t *testing.T) {
	quotas := func(list string) string { return "access: [], quotas: [" + list + "]" }
	each := func(keys string) string { return "{name: each, prefix: 'teams/{team}', bytes: 1GiB" + keys + "}, " }
	const larger = "{name: larger, prefix: teams/models, bytes: 9GiB}"
	for _, c := range []policyCase{
		{policy: quotas(each(", except: [teams/models]") + larger)},
		{policy: quotas(each("") + "{name: all, prefix: teams, bytes: 9GiB}")},
		{policy: quotas(each("") + "{name: smaller, prefix: teams/models, bytes: 9MiB, tags: 5}")},
		{policy: quotas(each("") + "{name: any, repositories: ['teams/models/*', 'other/*'], bytes: 9GiB}")},
		{policy: quotas(each("") + "{name: projects, prefix: '{team}', bytes: 1GiB, except: [teams]}")},

		{policy: quotas(each("") + larger), risk: `"larger" can never be reached, because the lower quota "each" also applies; list teams/models under except`},
		{policy: quotas(each("") + "{name: one, repositories: ['teams/models/*'], bytes: 9GiB}"), risk: "raise that quota"},
		{policy: quotas(each("") + "{name: all, prefix: teams, bytes: 9MiB}"), risk: `the quota "each" can never be reached`},
		{policy: quotas(each(", except: [teams/models]")), risk: "teams/models is excepted"},

		{policy: quotas(each(", except: [models]")), refusal: "such as teams/models"},
		{policy: quotas(each(", except: [teams/models/app]")), refusal: "a whole namespace"},
		{policy: quotas(each(", except: ['teams/m*']")), refusal: "without wildcards"},
		{policy: quotas("{name: all, prefix: teams, tags: 5, except: [teams/a]}"), refusal: "requires a prefix that ends in {team}"},
		{policy: quotas("{name: all, repositories: ['**'], tags: 5, except: [a]}"), refusal: "requires a prefix that ends in {team}"},
	} {
		c.check(t)
	}

	rules := mustLoad(t, embedded+"policy: {quotas: ["+each(", except: [teams/models]")+larger+"]}").Policy
	require.Nil(t, rules.Scopes("teams/models/app")[0].Exceeded(2<<30, 0))
	require.NotNil(t, rules.Scopes("teams/models2/app")[0].Exceeded(2<<30, 0))
}

func TestOfferedNamespaces(t *testing.T) {
	offer := func(namespaces, rules string) string {
		return "teams: {prefix: org/teams, namespaces: [" + namespaces + "]}, access: [" + rules + "]"
	}
	immutable := func(patterns string) string {
		return ", immutable: [{name: prod, repositories: [" + patterns + "], tags: ['*']}]"
	}
	const each = ", quotas: [{name: each, prefix: 'org/teams/{team}', tags: 5}"
	for _, c := range []policyCase{
		{policy: offer("shop, shops, legacy/etl, org/bank", "{name: base, repositories: ['{base,tools}/**'], pull: [users]}")},
		{policy: offer("shop", "") + immutable("'org/teams/*/prod/**', 'shop/prod/**'")},
		{policy: offer("shop", "") + immutable("'org/teams/bank/**'")},
		{policy: offer("shop", "") + each + ", {name: shop, prefix: shop, tags: 9}]"},

		{policy: offer("shop, legacy/etl", "") + immutable("'org/teams/*/prod/**'"), risk: `rule "prod" applies to teams below org/teams/, but not to legacy/etl, shop`},
		{policy: offer("shop", "") + each + "]", risk: "add a quota with each namespace as its prefix"},
		{policy: offer("shop", "{name: audit, repositories: ['org/teams/**'], pull: ['company:ann']}"), risk: `access rule "audit" applies`},
		{policy: offer("shop", "{name: open, repositories: ['shop/base'], pull: [anonymous]}"), risk: `"open" opens repositories below shop/`},

		{policy: offer("'shop/*'", ""), refusal: "without wildcards"},
		{policy: offer("shop/", ""), refusal: "without wildcards"},
		{policy: offer("Shop", ""), refusal: "the first part of repository names"},
		{policy: offer(strings.Repeat("a", 49), ""), refusal: "up to 48"},
		{policy: offer("shop, legacy/shop", ""), refusal: "would also own legacy/shop"},
		{policy: offer("shop/etl, shop-a, shop", ""), refusal: "overlaps with shop;"},
		{policy: offer("org", ""), refusal: "overlaps with the prefix"},
		{policy: offer("org/teams/shop", ""), refusal: "overlaps with the prefix"},
		{policy: offer("a.test/shop", ""), refusal: "overlaps with the mirror"},
		{policy: offer("home/shop", "{name: homes, userfrom: company, repositories: ['home/{user}/**'], push: ['company:*']}"), refusal: "overlaps with the homes"},
	} {
		c.check(t)
	}
}

func TestRuleForTheRobotsOfATeam(t *testing.T) {
	policyCase{policy: "access: [{name: ci, repositories: [a], pull: ['robot:*@shop']}]", risk: `robot:*@shop in the access rule "ci" matches nobody`}.check(t)
	policyCase{policy: "access: [], groups: {ci: ['robot:ci@*']}", risk: `in the group "ci" matches nobody`}.check(t)
	s := mustLoad(t, embedded+"policy: {access: [{name: ci, repositories: [a], pull: ['robot:ci@shop']}]}")
	require.Contains(t, s.Tolerated[0], "rules never apply to the robots of teams")
}

// The members of a cluster compare this JSON, also during a rolling upgrade.
func TestUnusedKeysOfTeamsAreNotCompared(t *testing.T) {
	s := mustLoad(t, embedded+"policy: {teams: {prefix: teams}, access: [], quotas: [{name: a, prefix: 'teams/{team}', tags: 1}]}")
	text, err := json.Marshal(s.Config.Policy)
	require.NoError(t, err)
	require.NotRegexp(t, "Except|Namespaces", string(text))
}

func TestRulesThatOverrideTeams(t *testing.T) {
	for rule, want := range map[string]string{ // the teams that cannot be created
		`["**"], push: [users]`:                                "new shop",
		`["**"], delete: ["group:all"]`:                        "new shop",
		`["**/cache"], push: [anonymous]`:                      "new shop",
		`["*"], push: [users]`:                                 "shop",
		`["**", "shop/**"], push: [users]`:                     "new",
		`["**", "teamsx/**"], push: [users]`:                   "new shop",
		`["**", "teams/**"], push: [users]`:                    "shop",
		`["**", "teams/other/**"], push: [users]`:              "new shop",
		`["**", "teams/*/inbox/**", "shop/**"], push: [users]`: "new",
		`["**", "teams/**", "shop/**"], push: [users]`:         "",
		`["**", "teams/*/**", "shop/**"], push: [users]`:       "",
		`["teams/*/inbox/**"], push: [users]`:                  "",
		`["**"], pull: [users], push: [alice]`:                 "",
		`["legacy/**"], push: [users]`:                         "",
	} {
		s := mustLoad(t, embedded+"policy: {teams: {prefix: teams, namespaces: [shop]}, groups: {all: [users]}, access: [{name: a, repositories: "+rule+"}]}")
		refused := slices.DeleteFunc([]string{"new", "shop"}, func(team string) bool { return s.Policy.Access.CheckNewTeam(team) == nil })
		require.Equal(t, want, strings.Join(refused, " "), rule)
		require.Equal(t, want != "", strings.Contains(strings.Join(s.Tolerated, ""), "every login may push or delete"), rule)
		require.NoError(t, s.CheckServedRules(), "the registry still starts")
	}
}

func TestConsentCoversOnlyItsTeam(t *testing.T) {
	s := mustLoad(t, embedded+`policy: {teams: {prefix: teams}, access: [{name: a, repositories: ["**", "teams/shared/**"], push: [users]}]}`)
	require.NoError(t, s.Policy.Access.CheckNewTeam("shared"))
	require.ErrorContains(t, s.Policy.Access.CheckNewTeam("payments"), "add the pattern teams/payments/**")
}
