package plan_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// No image violates these rules, and no user of the issuer has a token.
const healthyPolicy = `
policy:
  groups: {builders: ['company:ci', departed]}
  robots: [{name: shop, robots: ['shop/*'], managers: [bob]}]
  access:
    - {name: pods, repositories: ['apps/{user}/**'], userfrom: company, pull: ['company:*']}
    - {name: ci, repositories: ['shop/*', tools], push: ['group:builders']}
    - {name: new, repositories: ['new/**'], push: [carol]}
  pull: [{name: safe, repositories: ['prod/**'], signers: [release], severity: high, grace: 1d, mode: enforce, exempt: [alice]}]
  immutable: [{name: releases, repositories: ['**'], tags: ['v*']}]
  retention: [{name: old, repositories: ['**'], tags: ['*'], except: [stable], pushed: 90d}]
  teams: {prefix: teams}
  quotas: [{name: all, prefix: shop, tags: 100}]
`

func TestEditsWithoutAVisibleEffect(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.image("shop/api", "1")
	current := "signatures: [{name: release, file: " + w.signers["release"].KeyFile + "}]" + healthyPolicy
	w.apply(current)
	for _, c := range []struct{ old, next, want string }{
		{"userfrom: company, ", "", `access: rule "pods" no longer grants pull in apps/{user}/** to company:*`},
		{"'shop/*', tools", "shop/api, tools", `access: rule "ci" no longer grants push in shop/* to company:ci`},
		{"'company:ci', ", "", `access: rule "ci" no longer grants push in shop/* to company:ci (and 1 more removal)`},
		{"push: [carol]", "pull: [carol]", `access: rule "new" no longer grants push in new/** to carol`},
		{"[bob]", "[carol]", `robots: rule "shop" no longer lets bob manage robot:shop/*`},
		{", exempt: [alice]", "", `pull: rule "safe" no longer exempts alice`},
		{"prod/", "prdo/", `pull: rule "safe" no longer requires a signature in prod/**`},
		{"enforce", "report", `pull: rule "safe" no longer requires a signature in prod/**`},
		{"high", "critical", `pull: rule "safe" no longer refuses high vulnerabilities in prod/**`},
		{"'v*'", "'v1*'", `immutable: rule "releases" no longer protects the tags v* in **`},
		{"except: [stable], ", "", `retention: rule "old" no longer spares the tags stable`},

		{"'shop/*', tools", "tools, 'shop/**'", `access: rule "ci" is changed`},
		{"pull: ['company:*']", "push: ['company:**']", `access: rule "pods" is changed`},
		{"name: pods", "name: apps", `access: rule "apps" is added`},
		{"name: safe", "name: strict", `pull: rule "safe" is removed`},
		{", departed", "", `group: "builders" is changed`},
		{"'prod/**'", "'**'", `pull: rule "safe" is changed`},
		{"[alice]", "[bob, alice]", `pull: rule "safe" is changed`},
		{"prefix: teams}", "prefix: teams, namespaces: [legacy/etl]}", `namespace: "legacy/etl" is added`},
		{"tags: 100", "tags: 50", `quota: rule "all" is changed`},
	} {
		p := w.plan(w.request(strings.Replace(current, healthyPolicy, strings.Replace(healthyPolicy, c.old, c.next, 1), 1)))
		require.NotEmpty(t, p.Changes, c.want)
		assert.Contains(t, summaries(p)[0], c.want)
		assert.Equal(t, strings.Contains(c.want, "no longer"), p.Losses > 0, c.want)
	}
}
