package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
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

func TestTeamRobots(t *testing.T) {
	t.Parallel()
	debug, audit := porttest.Address(t), filepath.Join(t.TempDir(), "audit.log")
	r := run(t, configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)), http: "debug: {addr: '" + debug + "', prometheus: {enabled: true}}",
		more: "log: {level: error, accesslog: {disabled: true}, audit: " + audit + "}" + fmt.Sprintf(teamRules, passwords(t, "lead", "bob", "root")),
	}.load(t))
	post := func(status int, user, action, body string) (token web.NewToken) {
		t.Helper()
		resp := as(t, user).Do("POST", r.url+"/ui/tokens/"+action, []byte(body), "Content-Type", "application/json")
		require.Equal(t, status, resp.StatusCode, "%s: %s: %s", user, body, resp.Content)
		require.NoError(t, json.Unmarshal(resp.Content, &token))
		return token
	}
	list := func(login ...string) (v web.Access) {
		t.Helper()
		b := anonymous(t).Do("GET", r.url+"/ui/access", nil, login...).Content
		require.NoError(t, json.Unmarshal(b, &v))
		return v
	}
	bearer := func(token web.NewToken) []string { return []string{"Authorization", "Bearer " + token.Secret} }
	upload := func(token web.NewToken, repository string) int {
		return anonymous(t).Do("POST", r.url+"/v2/"+repository+"/blobs/uploads/", nil, bearer(token)...).StatusCode
	}

	ci := post(http.StatusCreated, "lead", "create", `{"robot": "shop/ci"}`)
	require.WithinDuration(t, time.Now().Add(30*24*time.Hour), ci.Expires, time.Hour)
	require.Empty(t, ci.Warnings)
	require.Equal(t, http.StatusAccepted, upload(ci, "shop/app"))
	require.Equal(t, http.StatusForbidden, upload(ci, "payments/app"))
	post(http.StatusCreated, "lead", "create", `{"robot": "shop/ci", "days": 30}`)
	for _, user := range []string{"lead", "root"} {
		post(http.StatusBadRequest, user, "create", `{"robot": "shop/ci", "days": 31}`)
	}
	for _, robot := range []string{"payments/ci", "shop", "shop/a/b", "shop/../payments/ci", "shop/operator"} {
		post(http.StatusForbidden, "lead", "create", `{"robot": "`+robot+`"}`)
	}
	post(http.StatusForbidden, "bob", "create", `{"robot": "shop/ci"}`)
	operator := post(http.StatusCreated, "root", "create", `{"robot": "shop/operator"}`)
	require.Contains(t, filetest.Read(t, audit), `"action":"token create","denied":true,"user":"lead"`)

	// A rotation has the checks of a creation.
	rotate := func(status int, user string, old web.NewToken) web.NewToken {
		t.Helper()
		return post(status, user, "rotate", `{"id": "`+old.ID+`"}`)
	}
	rotate(http.StatusNotFound, "bob", ci)
	rotate(http.StatusForbidden, "lead", operator)
	next := rotate(http.StatusCreated, "lead", ci)
	require.Equal(t, http.StatusAccepted, upload(next, "shop/app"))
	post(http.StatusOK, "lead", "revoke", `{"id": "`+next.ID+`"}`)

	// A manager sees and revokes only the team's tokens, and cannot pass these rights to a token.
	payments := post(http.StatusCreated, "root", "create", `{"robot": "payments/ci"}`)
	require.Zero(t, payments.Expires)
	seen := list("Authorization", basic("lead"))
	require.Len(t, seen.Tokens, 3)
	require.Equal(t, []web.ManagedRobots{{Rule: "shop", Patterns: []string{"shop/*"}, MaxSeconds: 30 * 24 * 3600}}, seen.Robots)
	require.Empty(t, seen.Audit)
	require.Empty(t, list("Authorization", basic("bob")).Tokens)
	require.Len(t, list(bearer(post(http.StatusCreated, "lead", "create", `{"actions": "pull"}`))...).Tokens, 1)
	personal := append(bearer(post(http.StatusCreated, "lead", "create", `{}`)), "Content-Type", "application/json")
	anonymous(t).Expect(http.StatusForbidden, "POST", r.url+"/ui/tokens/create", []byte(`{"robot": "shop/ci"}`), personal...)
	post(http.StatusNotFound, "lead", "revoke", `{"id": "`+payments.ID+`"}`)
	post(http.StatusNotFound, "bob", "revoke", `{"id": "`+ci.ID+`"}`)
	post(http.StatusOK, "lead", "revoke", `{"id": "`+ci.ID+`"}`)
	require.Equal(t, http.StatusUnauthorized, upload(ci, "shop/app"))

	rotate(http.StatusForbidden, "root", post(http.StatusCreated, "bob", "create", `{}`))

	// The response, the page, and the metrics warn of a token that will not work.
	typo := post(http.StatusCreated, "lead", "create", `{"robot": "shop/typo", "days": 3}`)
	require.Contains(t, strings.Join(typo.Warnings, ""), "no rule in policy.access names robot:shop/typo")
	for _, token := range list("Authorization", basic("root")).Tokens {
		require.Equal(t, token.ID == typo.ID, token.ExpiresSoon, token.For)
	}
	page := as(t, "lead").Do("GET", r.url+"/ui/access", nil, "Accept", "text/html").Text()
	for _, want := range []string{"1 token will expire within 14 days", "names robot:shop/typo", `name="robot"`, "last at most 30 days", "selected>30 days<"} {
		require.Contains(t, page, want)
	}
	requireSoon(t, func() bool {
		b := anonymous(t).Do("GET", "http://"+debug+"/metrics", nil).Content
		return strings.Contains(string(b), fmt.Sprintf(`token_expiry_timestamp_seconds{id=%q,owner="robot:shop/typo"}`, typo.ID))
	}, "the token has no metric")
}

// A manager cannot create a token for a privileged robot, so a token must not gain a privilege that
// its robot gets later.
func TestManagersTokenGainsNoPrivilege(t *testing.T) {
	t.Parallel()
	settings := configFile{elliptics: "embedded: " + t.TempDir(), more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
signatures: [{name: release, file: %s}]
policy:
  access:
    - {name: shop, repositories: ["shop/**"], push: [alice], pull: ["robot:shop/ci"], scan: ["robot:later"]}
    - {name: operators, admin: [root, "robot:later"]}
  robots: [{name: shop, robots: ["shop/*"], managers: [lead]}]
  pull: [{name: signed, repositories: ["shop/**"], signers: [release], mode: enforce, exempt: ["robot:later"]}]
`, passwords(t, "alice", "lead", "root"), signaturetest.NewSigner(t).KeyFile)}.load(t)
	r := run(t, settings)
	image := string(putScannable(t, r.url).Digest)
	secrets := make(map[string]string)
	for _, creator := range []string{"lead", "root"} {
		var token web.NewToken
		b := as(t, creator).Do("POST", r.url+"/ui/tokens/create", []byte(`{"robot": "shop/ci"}`), "Content-Type", "application/json").Content
		require.NoError(t, json.Unmarshal(b, &token))
		// An administrator's rotation keeps the creator's role.
		old := []byte(`{"id": "` + token.ID + `"}`)
		b = as(t, "root").Expect(http.StatusCreated, "POST", r.url+"/ui/tokens/rotate", old, "Content-Type", "application/json").Content
		require.NoError(t, json.Unmarshal(b, &token))
		as(t, "root").Expect(http.StatusOK, "POST", r.url+"/ui/tokens/revoke", old, "Content-Type", "application/json")
		secrets[creator] = token.Secret
	}
	text := filetest.Read(t, settings.File)
	require.NoError(t, os.WriteFile(settings.File, []byte(strings.ReplaceAll(text, "robot:later", "robot:shop/ci")), 0o600))
	require.NoError(t, r.Reload())

	for creator, secret := range secrets {
		allows := func(bearer, method, path, body string) bool {
			resp := anonymous(t).Do(method, r.url+path, []byte(body), "Authorization", "Bearer "+bearer, "Content-Type", "application/json")
			return resp.StatusCode < http.StatusMultipleChoices
		}
		var exchanged struct{ Token string }
		b := anonymous(t).Do("GET", r.url+"/v2/token?scope=repository:shop/app:pull", nil, "Authorization", "Bearer "+secret).Content
		require.NoError(t, json.Unmarshal(b, &exchanged))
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
	r := run(t, configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)), more: "auth: {htpasswd: {realm: test, path: " + passwords(t, "alice") + "}}",
	}.load(t))
	create := func(body string) (token web.NewToken) {
		b := as(t, "alice").Do("POST", r.url+"/ui/tokens/create", []byte(body), "Content-Type", "application/json").Content
		require.NoError(t, json.Unmarshal(b, &token))
		return token
	}
	revoke := func(by, token web.NewToken) int {
		resp := anonymous(t).Do("POST", r.url+"/ui/tokens/revoke", fmt.Appendf(nil, `{"id": %q}`, token.ID),
			"Content-Type", "application/json", "Authorization", "Bearer "+by.Secret)
		return resp.StatusCode
	}
	robot, personal := create(`{"robot": "ci"}`), create(`{}`)
	require.Equal(t, http.StatusForbidden, revoke(robot, personal))
	require.Equal(t, http.StatusOK, revoke(personal, robot))
}
