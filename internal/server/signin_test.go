package server_test

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// loginWith returns an Authorization header with the password and an arbitrary user name.
func loginWith(password string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("token:"+password))}
}

// A token works on all registries of a cluster, within the token's limits. Once it is revoked, it
// works on none of them.
func TestTokenOnACluster(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	rules := fmt.Sprintf(accessRules, passwords(t, "alice"))
	rules = strings.ReplaceAll(rules, "push: [alice]", `push: [alice, "robot:*"]`)
	settings := configFile{elliptics: onCluster(c, 1, 2, 3), more: rules}.load(t)
	a, b := run(t, settings), run(t, settings)
	pushImage(t, a.url, "alice", "shop/app", "v1")
	pushImage(t, a.url, "alice", "public/app", "v1")

	robots := tokens.New(a.Storage().Store(), tokens.Options{})
	made, secret, err := robots.Create(t.Context(), tokens.Token{
		For: policy.User{Name: "robot:ci"}, Limits: &access.Limits{Repositories: policy.Patterns{"shop/**"}, Actions: []policy.Action{policy.Pull}},
	})
	require.NoError(t, err)
	get := func(r *running, repository string) int {
		return anonymous(t).Do("GET", r.url+"/v2/"+repository+"/tags/list", nil, loginWith(secret)...).StatusCode
	}
	for _, r := range []*running{a, b} {
		require.Equal(t, http.StatusOK, get(r, "shop/app"))
		require.Equal(t, http.StatusOK, get(r, "public/app"), "everybody may pull it")
		for _, repository := range []string{"shop/app", "public/app"} {
			resp := anonymous(t).Do("POST", r.url+"/v2/"+repository+"/blobs/uploads/", nil, loginWith(secret)...)
			require.Equal(t, http.StatusForbidden, resp.StatusCode, "the token is for pulls from shop/** only")
		}
	}
	body := anonymous(t).Expect(http.StatusOK, "GET", b.url+"/v2/token?scope=repository:shop/app:pull", nil, loginWith(secret)...).Text()
	_, bearer, _ := strings.Cut(body, `"token":"`)
	bearer, _, _ = strings.Cut(bearer, `"`)
	withBearer := func() int {
		return anonymous(t).Do("GET", b.url+"/v2/shop/app/tags/list", nil, "Authorization", "Bearer "+bearer).StatusCode
	}
	require.Equal(t, http.StatusOK, withBearer())

	_, err = robots.Revoke(t.Context(), made.ID)
	require.NoError(t, err)
	requireSoon(t, func() bool { return get(b, "shop/app") == http.StatusUnauthorized }, "the other registry refuses it")
	requireSoon(t, func() bool { return withBearer() == http.StatusUnauthorized }, "the bearer token derived from it is refused too")
}

// A CI job pushes with its own OIDC token, and exchanges that token for a longer-lived token. Users
// with passwords can use the same registry.
func TestIssuerBesidePasswords(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	ca := filetest.Temp(t, "ca.pem", issuer.PEM)
	settings := configFile{elliptics: oneGroup(t), audit: true, more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: ci, issuer: '%s', audience: registry, ca: %s, claims: {owner: 7}, user: project, groups: teams}]
policy:
  access: [{name: shop, repositories: [shop], pull: [alice], push: ["ci:acme/*"], delete: ["group:ci:leads"]}]
`, passwords(t, "alice"), issuer.URL, ca)}.load(t)
	url := run(t, settings).url

	job := oidctest.Claims{"iss": issuer.URL, "aud": "registry", "owner": 7, "project": "acme/shop", "teams": []string{"leads"}, "exp": time.Now().Add(5 * time.Minute).Unix()}
	push := func(password string) int {
		return anonymous(t).Do("POST", url+"/v2/shop/blobs/uploads/", nil, loginWith(password)...).StatusCode
	}
	require.Equal(t, http.StatusAccepted, push(issuer.Token(job)))
	require.Equal(t, http.StatusUnauthorized, push(issuer.Token(job.With(oidctest.Claims{"owner": 8}))))
	require.Equal(t, http.StatusForbidden, push(issuer.Token(job.With(oidctest.Claims{"project": "alice"}))))
	resp := anonymous(t).As("alice", issuer.Token(job)).Do("POST", url+"/v2/shop/blobs/uploads/", nil)
	require.Equal(t, http.StatusAccepted, resp.StatusCode, "any name will do, also that of a user with a password")
	resp = as(t, "alice").Do("GET", url+"/v2/shop/tags/list", nil)
	require.Equal(t, http.StatusNotFound, resp.StatusCode, "alice logs in as before")

	secret := anonymous(t).Expect(http.StatusOK, "POST", url+"/login/exchange", []byte(issuer.Token(job))).Text()
	password := strings.TrimSpace(secret)
	require.Equal(t, http.StatusAccepted, push(password))
	resp = anonymous(t).Do("DELETE", url+"/v2/shop/manifests/none", nil, loginWith(password)...)
	require.Equal(t, http.StatusNotFound, resp.StatusCode, "the password carries the user's groups")
	anonymous(t).Expect(http.StatusUnauthorized, "POST", url+"/login/exchange", []byte("alice"))

	issuer.SetDown(true)
	url = run(t, settings).url
	require.Equal(t, http.StatusAccepted, push(issuer.Token(job)), "another registry starts while the issuer is down")

	text := filetest.Read(t, settings.Config.Log.Audit)
	require.Regexp(t, `"action":"token create","user":"ci:acme/shop","client":"127.0.0.1","credential":"token:[0-9a-f]{16}","for":"ci:acme/shop"`, text)
	require.NotContains(t, text, password)
}

// A user who signs in through an issuer sees the web pages with the permissions that the rules
// grant.
func TestIssuerOpensPages(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "ann"} }
	ca := filetest.Temp(t, "ca.pem", issuer.PEM)
	address := porttest.Address(t)
	r := configFile{http: "addr: " + address + "\nhost: http://" + address, elliptics: oneGroup(t), more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true}]
policy:
  access: [{name: shop, repositories: [shop/app], pull: ["company:ann"], push: [alice]}]
`, passwords(t, "alice"), issuer.URL, ca)}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "1")

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	defer transport.CloseIdleConnections()
	b := r.newBrowser(http.Client{Transport: transport})
	get := func(path string) (string, string) {
		t.Helper()
		resp := b.open(path)
		return resp.Request.URL.Path, resp.Text()
	}
	_, page := get("/ui/")
	require.NotContains(t, page, "shop/app")
	_, page = get("/ui/login")
	require.Contains(t, page, `href="/login/with/company?pages"`)
	path, page := get("/login/with/company?pages")
	require.Equal(t, "/ui/", path)
	require.Contains(t, page, "shop/app")
	require.Contains(t, page, "company:ann")

	_, page = get("/ui/login?next=" + url.QueryEscape("/ui/repository/shop/app?q=1"))
	_, link, _ := strings.Cut(page, `href="/login/`)
	link, _, _ = strings.Cut(link, `"`)
	path, page = get("/login/" + html.UnescapeString(link))
	require.Equal(t, "/ui/repository/shop/app", path)
	require.Contains(t, page, `value="1"`, "the search")
}

// tokens.TestModelOfSignIns has the other credentials and histories.
func TestEarlierSessionFollowsTheLatestSignIn(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	address := porttest.Address(t)
	r := configFile{http: "addr: " + address + "\nhost: http://" + address, elliptics: oneGroup(t), more: fmt.Sprintf(`
auth:
  oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true, groups: groups}]
policy:
  access: [{name: admins, admin: ["group:company:admins"]}]
`, issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM))}.start(t)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	defer transport.CloseIdleConnections()
	first, second := r.newBrowser(http.Client{Transport: transport}), r.newBrowser(http.Client{Transport: transport})
	setGroup := func(group string) {
		issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "ann", "groups": []string{group}} }
	}

	setGroup("staff")
	first.open("/login/with/company?pages")
	require.NotContains(t, first.open("/ui/access").Text(), "You manage all tokens")
	setGroup("admins")
	second.open("/login/with/company?pages")
	require.Contains(t, first.open("/ui/access?q=company:ann+login").Text(), "<small>added company:admins</small><small>removed company:staff</small>")
	setGroup("staff")
	second.open("/login/with/company?pages")
	require.NotContains(t, first.open("/ui/access").Text(), "You manage all tokens")
}
