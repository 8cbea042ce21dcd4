package server_test

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// A browser that requests / is redirected to the web pages. Other clients are not redirected.
func TestPagesAreFound(t *testing.T) {
	t.Parallel()
	r := run(t, configFile{http: "prefix: /registry/", elliptics: onCluster(ellipticstest.Start(t, 1))}.load(t))
	b := anonymous(t).Expect(http.StatusOK, "GET", r.url+"/", nil).Content
	require.Empty(t, b)
	resp := anonymous(t).Do("GET", r.url+"/", nil, "Accept", "text/html,application/xhtml+xml")
	require.Equal(t, "/registry/ui/", resp.Request.URL.Path)
	require.Contains(t, resp.Text(), "docker push "+strings.TrimPrefix(r.url, "http://")+"/my-image")
	require.Contains(t, resp.Text(), `href="/registry/ui/assets/style.css`)
}

var withoutRedirects = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// If a proxy strips a path prefix, the links, redirects, and cookies of the pages must include that
// prefix.
func TestPagesUseThePublicPath(t *testing.T) {
	t.Parallel()
	for settings, forwarded := range map[string]string{"host: 'https://example.com/registry'": "", "host: 'https://example.com'": "/registry"} {
		r := run(t, configFile{http: settings, elliptics: onCluster(ellipticstest.Start(t, 1))}.load(t))
		send := func(method, path string) (*http.Response, string) {
			resp := registrytest.New(t, r.url).Via(withoutRedirects).Do(method, path, nil, "Accept", "text/html", "X-Forwarded-Prefix", forwarded)
			return resp.Response, resp.Text()
		}
		resp, _ := send("GET", "/")
		require.Equal(t, "/registry/ui/", resp.Header.Get("Location"))
		_, body := send("GET", "/ui/")
		require.Contains(t, body, `href="/registry/ui/assets/style.css`)
		require.NotContains(t, body, `="/ui/`)
		resp, _ = send("POST", "/ui/logout")
		require.Equal(t, "/registry/ui/login", resp.Header.Get("Location"))
		require.Equal(t, "/registry/ui/", resp.Cookies()[0].Path)
		if forwarded == "" {
			resp, _ = send("GET", "/registry/ui/assets/style.css")
			require.Equal(t, http.StatusOK, resp.StatusCode, "the links work without the proxy, too")
		}
	}
}

// Without authentication, only clients on this machine may make changes through the pages.
func TestPagesWithoutAuthentication(t *testing.T) {
	t.Parallel()
	r := run(t, configFile{elliptics: onCluster(ellipticstest.Start(t, 1))}.load(t))
	pushImage(t, r.url, "", "app", "1")
	b := anonymous(t).Do("GET", r.url+"/ui/repository/app", nil, "Accept", "text/html").Text()
	require.Contains(t, b, "Delete selected")
	for _, header := range [][]string{{"X-Forwarded-For", "192.0.2.1"}, {"Via", "1.1 proxy"}} {
		b = anonymous(t).Do("GET", r.url+"/ui/repository/app", nil, append(header, "Accept", "text/html")...).Text()
		require.NotContains(t, b, "Delete selected", header)
		resp := anonymous(t).Do("POST", r.url+"/ui/delete", []byte("repository=app&tag=1"), append(header, "Content-Type", "application/x-www-form-urlencoded")...)
		require.Equal(t, http.StatusForbidden, resp.StatusCode, header)
	}
}

func TestPagesSayThatDeletionIsDisabled(t *testing.T) {
	t.Parallel()
	settings := configFile{elliptics: onCluster(ellipticstest.Start(t, 1))}.load(t)
	settings.Config.Storage.Delete.Enabled = false
	r := run(t, settings)
	pushImage(t, r.url, "", "app", "1")
	b := anonymous(t).Expect(http.StatusForbidden, "POST", r.url+"/ui/delete", []byte(`{"repository": "app", "tag": "1"}`), "Content-Type", "application/json").Text()
	require.Contains(t, b, "storage.delete.enabled")
}

// Users have the same permissions on the pages as with docker login, for as long as their
// credentials are valid.
func TestPeopleSignIn(t *testing.T) {
	t.Parallel()
	audit := filepath.Join(t.TempDir(), "audit.log")
	file := passwords(t, "alice", "bob")
	r := run(t, configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)),
		more:      "log: {level: error, accesslog: {disabled: true}, audit: " + audit + "}" + fmt.Sprintf(accessRules, file),
	}.load(t))
	pushImage(t, r.url, "alice", "shop/app", "1")

	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	browser := registrytest.New(t, r.url).Via(&http.Client{Jar: jar})
	get := func(path string) (int, string) {
		t.Helper()
		resp := browser.Do("GET", path, nil, "Accept", "text/html")
		return resp.StatusCode, resp.Text()
	}
	post := func(path string, form url.Values) int {
		t.Helper()
		return browser.Do("POST", path, []byte(form.Encode()), "Content-Type", "application/x-www-form-urlencoded").StatusCode
	}
	status, _ := get("/ui/repository/shop/app")
	require.Equal(t, http.StatusNotFound, status)
	require.Equal(t, http.StatusOK, post("/ui/login", url.Values{"name": {"alice"}, "password": {secrettest.Password("bob")}}))
	_, body := get("/ui/")
	require.Contains(t, body, "Sign in")
	post("/ui/login", url.Values{"name": {"bob"}, "password": {secrettest.Password("bob")}})
	_, body = get("/ui/repository/shop/app")
	require.Contains(t, body, "Sign out")
	require.NotContains(t, body, "Delete selected", "bob may only pull")
	require.Equal(t, http.StatusForbidden, post("/ui/delete", url.Values{"repository": {"shop/app"}, "tag": {"1"}}))
	status, _ = get("/v2/shop/app/tags/list")
	require.Equal(t, http.StatusUnauthorized, status, "the cookie counts for the pages alone")
	post("/ui/logout", nil)
	status, _ = get("/ui/repository/shop/app")
	require.Equal(t, http.StatusNotFound, status)

	post("/ui/login", url.Values{"name": {"alice"}, "password": {secrettest.Password("alice")}})
	require.Equal(t, http.StatusOK, post("/ui/delete", url.Values{"repository": {"shop/app"}, "tag": {"1"}}))
	status, _ = get("/ui/image/shop/app:1")
	require.Equal(t, http.StatusNotFound, status)
	require.Equal(t, http.StatusOK, post("/ui/undelete", url.Values{"repository": {"shop/app"}, "tag": {"1"}}))
	status, _ = get("/ui/image/shop/app:1")
	require.Equal(t, http.StatusOK, status)
	text := filetest.Read(t, audit)
	for _, action := range []string{"delete", "undelete"} {
		require.Contains(t, text, `"action":"`+action+`","user":"alice","client":"127.0.0.1","repository":"shop/app","tags":["1"]`)
	}

	require.Contains(t, text, `"action":"delete","denied":true,"user":"bob","client":"127.0.0.1","repository":"shop/app"`)

	require.NoError(t, os.WriteFile(file, nil, 0o600))
	requireSoon(t, func() bool { status, _ := get("/ui/repository/shop/app"); return status == http.StatusNotFound }, "alice was removed and is still signed in")
}

// Users create and revoke their own tokens. Administrators see all tokens, create robot tokens, and
// read the audit log.
func TestTokensOnThePage(t *testing.T) {
	t.Parallel()
	audit := filepath.Join(t.TempDir(), "audit.log")
	r := run(t, configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)),
		more: "log: {level: error, accesslog: {disabled: true}, audit: " + audit + "}" + fmt.Sprintf(accessRules, passwords(t, "alice", "bob", "root")) +
			"    - {name: operators, admin: [root]}\n",
	}.load(t))
	pushImage(t, r.url, "alice", "shop/app", "1")
	signIn := func(name, password string) func(path string, form url.Values) (int, string) {
		jar, err := cookiejar.New(nil)
		require.NoError(t, err)
		browser := registrytest.New(t, r.url).Via(&http.Client{Jar: jar}).With("Accept", "text/html")
		send := func(path string, form url.Values) (int, string) {
			t.Helper()
			method := "POST"
			if form == nil {
				method = "GET"
			}
			resp := browser.Do(method, path, []byte(form.Encode()), "Content-Type", "application/x-www-form-urlencoded")
			return resp.StatusCode, resp.Text()
		}
		_, body := send("/ui/login", url.Values{"name": {name}, "password": {password}})
		require.Contains(t, body, "Sign out")
		return send
	}
	secretIn := func(body string) string {
		_, rest, ok := strings.Cut(body, `data-copy="`)
		require.True(t, ok, body)
		secret, _, _ := strings.Cut(rest, `"`)
		return secret
	}
	pulls := func(secret string) int {
		return anonymous(t).Do("GET", r.url+"/v2/shop/app/tags/list", nil, loginWith(secret)...).StatusCode
	}

	alice := signIn("alice", secrettest.Password("alice"))
	status, body := alice("/ui/tokens/create", url.Values{"repositories": {"shop/**"}, "actions": {"pull"}, "days": {"7"}})
	require.Equal(t, http.StatusOK, status, body)
	secret := secretIn(body)
	require.Equal(t, http.StatusOK, pulls(secret))
	status, _ = alice("/ui/tokens/create", url.Values{"robot": {"ci"}})
	require.Equal(t, http.StatusForbidden, status)
	_, body = alice("/ui/access", nil)
	require.NotContains(t, body, secret, "it is shown once")
	require.NotContains(t, body, "Audit log")
	_, id, _ := strings.Cut(body, `name="id" value="`)
	id, _, _ = strings.Cut(id, `"`)

	bob := signIn("bob", secrettest.Password("bob"))
	_, body = bob("/ui/access", nil)
	require.NotContains(t, body, id)
	status, _ = bob("/ui/tokens/revoke", url.Values{"id": {id}})
	require.Equal(t, http.StatusNotFound, status)
	byToken := signIn("alice", secret)
	status, _ = byToken("/ui/tokens/create", url.Values{"days": {"3650"}})
	require.Equal(t, http.StatusForbidden, status, "a token cannot make another")
	status, _ = byToken("/ui/tokens/revoke", url.Values{"id": {id}})
	require.Equal(t, http.StatusForbidden, status, "or revoke one")

	root := signIn("root", secrettest.Password("root"))
	status, _ = root("/ui/tokens/create", url.Values{"robot": {"a b"}})
	require.Equal(t, http.StatusBadRequest, status)
	status, body = root("/ui/tokens/create", url.Values{"robot": {"ci"}})
	require.Equal(t, http.StatusOK, status, body)
	require.Contains(t, body, "robot:ci")
	require.Contains(t, body, "Audit log")
	require.Contains(t, body, "<li>bob</li>")
	_, body = root("/ui/access?view=audit", nil)
	require.Contains(t, body, "token create")
	status, _ = root("/ui/tokens/revoke", url.Values{"id": {id}})
	require.Equal(t, http.StatusOK, status)
	requireSoon(t, func() bool { return pulls(secret) == http.StatusUnauthorized }, "it was revoked")
}

// A limited token can open the administration pages only if the token was created with that
// permission. It is not enough that its owner is an administrator.
func TestLimitedTokensManageNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, rules := range map[string]string{
		"without rules": "",
		"with rules":    "policy: {access: [{name: all, repositories: ['**'], push: [users], delete: [users], admin: [users, 'robot:*']}]}\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			audit := filepath.Join(t.TempDir(), "audit.log")
			r := run(t, configFile{elliptics: onCluster(ellipticstest.Start(t, 1, 2, 3), 1, 2, 3), more: fmt.Sprintf(`
log: {level: error, accesslog: {disabled: true}, audit: %s}
auth: {htpasswd: {realm: test, path: %s}}
%s`, audit, passwords(t, "alice"), rules)}.load(t))
			pushImage(t, r.url, "alice", "secret/plan", "1")
			made := tokens.New(r.Storage().Store(), tokens.Options{})
			manages := func(limits *access.Limits) bool {
				_, secret, err := made.Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:ci"}, Limits: limits})
				require.NoError(t, err)
				get := func(path string) (int, string) {
					resp := anonymous(t).Do("GET", r.url+path, nil, append(loginWith(secret), "Accept", "application/json")...)
					return resp.StatusCode, resp.Text()
				}
				status, _ := get("/ui/cluster")
				_, log := get("/ui/access")
				require.Equal(t, status == http.StatusOK, strings.Contains(log, `"audit"`), log)
				page := anonymous(t).Do("GET", r.url+"/ui/", nil, append(loginWith(secret), "Accept", "text/html")...).Text()
				require.Equal(t, status == http.StatusOK, strings.Contains(page, `href="/ui/status"`))
				problems, _ := get("/ui/status")
				require.Equal(t, status, problems)
				return status == http.StatusOK
			}
			require.False(t, manages(&access.Limits{Repositories: policy.Patterns{"public/**"}}))
			require.False(t, manages(&access.Limits{Actions: []policy.Action{policy.Pull, policy.Push, policy.Delete}}))
			require.False(t, manages(&access.Limits{Repositories: policy.Patterns{"public/**"}, Actions: []policy.Action{policy.Admin}}))
			require.True(t, manages(&access.Limits{Actions: []policy.Action{policy.Admin}}))
			require.True(t, manages(nil))
		})
	}
}
