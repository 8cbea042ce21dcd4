package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const offeredRules = `
auth: {htpasswd: {realm: test, path: %s}}
policy:
  teams: {prefix: teams, namespaces: [shop]}
  access: [{name: operators, repositories: ["**"], push: [root], admin: [root]}]
  quotas: [{name: each team, prefix: "teams/{team}", tags: 1}]
`

// startWithTeams creates the team shop in an offered namespace for lea, and the team bank for bob.
func startWithTeams(t *testing.T) *running {
	r := configFile{audit: true, more: fmt.Sprintf(offeredRules, passwords(t, "root", "lea", "bob", "dev"))}.start(t)
	r.pushAs("root", "shop/app", "old", http.StatusCreated)
	r.changeTeam(http.StatusConflict, "root", "create", `{"team": "shop"}`)
	r.changeTeam(http.StatusOK, "root", "create", `{"team": "shop", "lead": "lea", "adopt": true}`)
	r.changeTeam(http.StatusOK, "root", "create", `{"team": "bank", "lead": "bob"}`)
	return r
}

func (r *running) changeTeam(status int, user, action, body string) {
	r.t.Helper()
	as(r.t, user).PostJSON(status, r.url+"/ui/teams/"+action, body)
}

func (r *running) pushAs(user, repository, tag string, status int) {
	r.t.Helper()
	m := registrytest.EmptyIndex(tag)
	as(r.t, user).Expect(status, "PUT", r.url+"/v2/"+repository+"/manifests/"+tag, m.Content, "Content-Type", m.MediaType)
}

func TestTeamInAnOfferedNamespace(t *testing.T) {
	t.Parallel()
	r := startWithTeams(t)
	r.pushAs("lea", "shop/app", "1", http.StatusCreated)
	r.pushAs("lea", "teams/shop/app", "1", http.StatusForbidden)
	r.pushAs("bob", "shop/app", "2", http.StatusForbidden)

	servertest.Edit(t, r.file, "namespaces: [shop]", "namespaces: [legacy/shop]")
	plan := as(t, "root").PostJSON(http.StatusOK, r.url+"/ui/plan",
		`{"configuration": "policy: {teams: {prefix: teams}, access: [{name: operators, repositories: ['**'], push: [root], admin: [root]}]}"}`)
	require.Contains(t, plan.Text(), "lea loses push in shop/app")
	require.NoError(t, r.Reload())
	require.Contains(t, filetest.Read(t, r.audit), `"changes":["namespace \"legacy/shop\" added","namespace \"shop\" removed"]`)
	for _, repository := range []string{"shop/app", "legacy/shop/app", "teams/shop/app"} {
		r.pushAs("lea", repository, "2", http.StatusForbidden)
	}
	r.statusFor("root").Rehearse(t, "teams-suspended", func(p problem.Problem) {
		require.Contains(t, p.Cause, "shop (created in shop)")
		require.NotContains(t, p.Cause, "bank")
		r.reloadWith("[legacy/shop]", "[shop]")
	})
	r.pushAs("lea", "shop/app", "2", http.StatusCreated)
}

func TestOneTeamGetsALargerQuota(t *testing.T) {
	t.Parallel()
	r := startWithTeams(t)
	r.pushAs("bob", "teams/bank/app", "1", http.StatusCreated)
	r.pushAs("bob", "teams/bank/app", "2", http.StatusForbidden)
	r.reloadWith("tags: 1}", "tags: 1, except: [teams/bank]}, {name: bank, prefix: teams/bank, tags: 2}")
	r.pushAs("bob", "teams/bank/app", "2", http.StatusCreated)
	r.pushAs("bob", "teams/bank/app", "3", http.StatusForbidden)
	page := as(t, "root").Expect(http.StatusOK, "GET", r.url+"/ui/access?view=audit", nil, "Accept", "text/html")
	require.Contains(t, page.Text(), "quota &#34;bank&#34; added, quota &#34;each team&#34; changed")
}
