package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const teamRules = `
auth: {htpasswd: {realm: test, path: %s}}
policy:
  groups: {shop-leads: [lead]}
  access:
    - {name: shop, repositories: ["shop/**"], push: ["robot:shop/ci"]}
    - {name: payments, repositories: ["payments/**"], push: ["robot:payments/*"]}
    - {name: operators, admin: [root, "robot:shop/operator"]}
  robots:
    - {name: shop, robots: ["shop/*"], managers: ["group:shop-leads"], expires: 30d}
`

// changeToken lets a user create, rotate, or revoke a token, and requires a status.
func (r *running) changeToken(status int, user, action, body string) ops.NewToken {
	r.t.Helper()
	resp := as(r.t, user).PostJSON(status, r.url+"/ui/tokens/"+action, body)
	return registrytest.Decode[ops.NewToken](r.t, resp.Content)
}

func TestTeamRobots(t *testing.T) {
	t.Parallel()
	r := configFile{
		elliptics: oneGroup(t), metrics: true, audit: true,
		more: fmt.Sprintf(teamRules, passwords(t, "lead", "bob", "root")),
	}.start(t)
	list := func(login ...string) (v web.Access) {
		t.Helper()
		anonymous(t).With(login...).GetJSON(r.url+"/ui/access", &v)
		return v
	}
	bearer := func(token ops.NewToken) []string { return []string{"Authorization", "Bearer " + token.Secret} }
	upload := func(token ops.NewToken, repository string) int {
		return anonymous(t).Do("POST", r.url+"/v2/"+repository+"/blobs/uploads/", nil, bearer(token)...).StatusCode
	}

	ci := r.changeToken(http.StatusCreated, "lead", "create", `{"robot": "shop/ci"}`)
	require.WithinDuration(t, time.Now().Add(30*24*time.Hour), ci.Expires, time.Hour)
	require.Empty(t, ci.Warnings)
	require.Equal(t, http.StatusAccepted, upload(ci, "shop/app"))
	require.Equal(t, http.StatusForbidden, upload(ci, "payments/app"))
	r.changeToken(http.StatusCreated, "lead", "create", `{"robot": "shop/ci", "days": 30}`)
	for _, user := range []string{"lead", "root"} {
		r.changeToken(http.StatusBadRequest, user, "create", `{"robot": "shop/ci", "days": 31}`)
	}
	for _, robot := range []string{"payments/ci", "shop", "shop/a/b", "shop/../payments/ci", "shop/operator"} {
		r.changeToken(http.StatusForbidden, "lead", "create", `{"robot": "`+robot+`"}`)
	}
	r.changeToken(http.StatusForbidden, "bob", "create", `{"robot": "shop/ci"}`)
	operator := r.changeToken(http.StatusCreated, "root", "create", `{"robot": "shop/operator"}`)
	require.Contains(t, filetest.Read(t, r.audit), `"action":"token create","denied":true,"user":"lead"`)
	require.Regexp(t, `"denied":true,"user":"bob",.*"for":"robot:shop/ci"`, filetest.Read(t, r.audit))
	r.changeToken(http.StatusForbidden, "bob", "create", `{"robot": "`+strings.Repeat("x", 1000)+`"}`)
	require.NotContains(t, filetest.Read(t, r.audit), strings.Repeat("x", 200))

	// A rotation has the checks of a creation.
	rotate := func(status int, user string, old ops.NewToken) ops.NewToken {
		t.Helper()
		return r.changeToken(status, user, "rotate", `{"id": "`+old.ID+`"}`)
	}
	rotate(http.StatusNotFound, "bob", ci)
	rotate(http.StatusForbidden, "lead", operator)
	next := rotate(http.StatusCreated, "lead", ci)
	require.Equal(t, http.StatusAccepted, upload(next, "shop/app"))
	r.changeToken(http.StatusOK, "lead", "revoke", `{"id": "`+next.ID+`"}`)

	// A manager sees and revokes only the team's tokens, and cannot pass these rights to a token.
	payments := r.changeToken(http.StatusCreated, "root", "create", `{"robot": "payments/ci"}`)
	require.Zero(t, payments.Expires)
	seen := list("Authorization", basic("lead"))
	require.Len(t, seen.Tokens, 3)
	require.Equal(t, []web.ManagedRobots{{Rule: "shop", Patterns: []string{"shop/*"}, MaxSeconds: 30 * 24 * 3600}}, seen.Robots)
	require.Empty(t, seen.Audit)
	require.Empty(t, list("Authorization", basic("bob")).Tokens)
	require.Len(t, list(bearer(r.changeToken(http.StatusCreated, "lead", "create", `{"actions": "pull"}`))...).Tokens, 1)
	personal := append(bearer(r.changeToken(http.StatusCreated, "lead", "create", `{}`)), "Content-Type", "application/json")
	anonymous(t).Expect(http.StatusForbidden, "POST", r.url+"/ui/tokens/create", []byte(`{"robot": "shop/ci"}`), personal...)
	r.changeToken(http.StatusNotFound, "lead", "revoke", `{"id": "`+payments.ID+`"}`)
	r.changeToken(http.StatusNotFound, "bob", "revoke", `{"id": "`+ci.ID+`"}`)
	r.changeToken(http.StatusOK, "lead", "revoke", `{"id": "`+ci.ID+`"}`)
	require.Equal(t, http.StatusUnauthorized, upload(ci, "shop/app"))

	rotate(http.StatusForbidden, "root", r.changeToken(http.StatusCreated, "bob", "create", `{}`))

	// The response, the page, and the metrics warn of a token that will not work.
	typo := r.changeToken(http.StatusCreated, "lead", "create", `{"robot": "shop/typo", "days": 3}`)
	require.Contains(t, strings.Join(typo.Warnings, ""), "no rule in policy.access names robot:shop/typo")
	for _, token := range list("Authorization", basic("root")).Tokens {
		require.Equal(t, token.ID == typo.ID, token.ExpiresSoon, token.For)
	}
	page := as(t, "lead").Do("GET", r.url+"/ui/access", nil, "Accept", "text/html").Text()
	for _, want := range []string{"1 token will expire within 14 days", "names robot:shop/typo", `name="robot"`, "last at most 30 days", "selected>30 days<"} {
		require.Contains(t, page, want)
	}
	r.awaitMetric(fmt.Sprintf(`token_expiry_timestamp_seconds{id=%q,owner="robot:shop/typo"}`, typo.ID))
}

// A manager cannot create a token for a privileged robot, so a token must not gain a privilege that
// its robot gets later.
func TestManagersTokenGainsNoPrivilege(t *testing.T) {
	t.Parallel()
	r := configFile{more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
signatures: [{name: release, file: %s}]
policy:
  access:
    - {name: shop, repositories: ["shop/**"], push: [alice], pull: ["robot:shop/ci"], scan: ["robot:later"]}
    - {name: operators, admin: [root, "robot:later"]}
  robots: [{name: shop, robots: ["shop/*"], managers: [lead]}]
  pull: [{name: signed, repositories: ["shop/**"], signers: [release], mode: enforce, exempt: ["robot:later"]}]
`, passwords(t, "alice", "lead", "root"), signaturetest.NewSigner(t).KeyFile)}.start(t)
	image := string(putScannable(t, r.url).Digest)
	secrets := make(map[string]string)
	for _, creator := range []string{"lead", "root"} {
		token := r.changeToken(http.StatusCreated, creator, "create", `{"robot": "shop/ci"}`)
		// An administrator's rotation keeps the creator's role.
		old := `{"id": "` + token.ID + `"}`
		secrets[creator] = r.changeToken(http.StatusCreated, "root", "rotate", old).Secret
		r.changeToken(http.StatusOK, "root", "revoke", old)
	}
	text := filetest.Read(t, r.file)
	filetest.Write(t, r.file, strings.ReplaceAll(text, "robot:later", "robot:shop/ci"))
	require.NoError(t, r.Reload())

	for creator, secret := range secrets {
		allows := func(bearer, method, path, body string) bool {
			resp := anonymous(t).Do(method, r.url+path, []byte(body), "Authorization", "Bearer "+bearer, "Content-Type", "application/json")
			return resp.StatusCode < http.StatusMultipleChoices
		}
		var exchanged struct{ Token string }
		anonymous(t).With("Authorization", "Bearer "+secret).GetJSON(r.url+"/v2/token?scope=repository:shop/app:pull", &exchanged)
		for _, bearer := range []string{secret, exchanged.Token} {
			require.True(t, allows(bearer, "GET", "/v2/shop/app/tags/list", ""), creator)
			require.Equal(t, creator == "root", allows(bearer, "GET", "/v2/shop/app/manifests/v1", ""), creator)
		}
		require.Equal(t, creator == "root", allows(secret, "GET", "/ui/cluster", ""), creator)
		require.Equal(t, creator == "root", allows(secret, "POST", "/ui/scans/shop/app@"+image, `{"failure": "none"}`), creator)
	}
	page := as(t, "root").Do("GET", r.url+"/ui/access", nil).Text()
	require.Equal(t, 1, strings.Count(page, "a manager has created the token"))
}

// Without rules, everybody has the permission admin, but a leaked token of a build job must not be
// able to revoke the tokens of others.
func TestRobotNeedsARuleToRevokeTokens(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), more: loginsOf(t, "alice")}.start(t)
	revoke := func(status int, by, token ops.NewToken) {
		anonymous(t).With("Authorization", "Bearer "+by.Secret).PostJSON(status, r.url+"/ui/tokens/revoke", fmt.Sprintf(`{"id": %q}`, token.ID))
	}
	stored, secret := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}}, 0)
	robot := ops.NewToken{Token: ops.Token{ID: stored.ID}, Secret: secret}
	personal := r.changeToken(http.StatusCreated, "alice", "create", `{}`)
	revoke(http.StatusForbidden, robot, personal)
	revoke(http.StatusOK, personal, robot)
}

// Without rules, a robot's token would outlive the login of any user who has created it.
func TestRobotTokensWithoutRulesNeedTheServer(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), more: loginsOf(t, "alice")}.start(t)
	stored, _ := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}}, 0)
	r.changeToken(http.StatusForbidden, "alice", "create", `{"robot": "ci", "actions": "pull"}`)
	r.changeToken(http.StatusForbidden, "alice", "rotate", fmt.Sprintf(`{"id": %q}`, stored.ID))
	page := as(t, "alice").Do("GET", r.url+"/ui/access", nil, "Accept", "text/html").Text()
	require.Contains(t, page, "Revoke "+stored.ID)
	require.NotContains(t, page, "Rotate "+stored.ID)
	require.NotContains(t, page, `name="robot"`)
}

func TestRobotTokenNeedsActionsIfUsersMayPush(t *testing.T) {
	t.Parallel()
	for rule, status := range map[string]int{
		`repositories: ["shop/**"], push: [users]`:               http.StatusBadRequest,
		`repositories: ["shop/**"], push: ["group:all"]`:         http.StatusBadRequest,
		`repositories: ["**"], pull: [users], push: ["robot:*"]`: http.StatusCreated,
		`repositories: ["home/{user}/**"], push: [users]`:        http.StatusCreated,
	} {
		rules := "policy: {groups: {all: [users]}, access: [{name: a, admin: [root]}, {name: b, " + rule + "}]}"
		r := configFile{elliptics: oneGroup(t), more: loginsOf(t, "root") + "\n" + rules}.start(t)
		r.changeToken(status, "root", "create", `{"robot": "ci", "repositories": ["shop/**"]}`)
		r.changeToken(http.StatusCreated, "root", "create", `{"robot": "ci", "actions": "pull"}`)
		r.changeToken(http.StatusCreated, "root", "create", `{}`)
		unrestricted, _ := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}}, 0)
		r.changeToken(http.StatusCreated, "root", "rotate", fmt.Sprintf(`{"id": %q}`, unrestricted.ID))
	}
}
