package server_test

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// A browser that requests / is redirected to the web pages. Other clients are not redirected.
func TestPagesAreFound(t *testing.T) {
	t.Parallel()
	r := configFile{http: "prefix: /registry/", elliptics: oneGroup(t)}.start(t)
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
		r := configFile{http: settings, elliptics: oneGroup(t)}.start(t)
		browser := registrytest.New(t, r.url).Via(withoutRedirects).With("Accept", "text/html", "X-Forwarded-Prefix", forwarded)
		resp := browser.Do("GET", "/", nil)
		require.Equal(t, "/registry/ui/", resp.Header.Get("Location"))
		body := browser.Do("GET", "/ui/", nil).Text()
		require.Contains(t, body, `href="/registry/ui/assets/style.css`)
		require.NotContains(t, body, `="/ui/`)
		resp = browser.Do("POST", "/ui/logout", nil)
		require.Equal(t, "/registry/ui/login", resp.Header.Get("Location"))
		require.Equal(t, "/registry/ui/", resp.Cookies()[0].Path)
		if forwarded == "" {
			resp = browser.Do("GET", "/registry/ui/assets/style.css", nil)
			require.Equal(t, http.StatusOK, resp.StatusCode, "the links work without the proxy, too")
		}
	}
}

// Without authentication, only clients on this machine may make changes through the pages.
func TestPagesWithoutAuthentication(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t)}.start(t)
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
	settings := configFile{elliptics: oneGroup(t)}.load(t)
	settings.Config.Storage.Delete.Enabled = false
	r := run(t, settings)
	pushImage(t, r.url, "", "app", "1")
	b := anonymous(t).Expect(http.StatusForbidden, "POST", r.url+"/ui/delete", []byte(`{"repository": "app", "tag": "1"}`), "Content-Type", "application/json").Text()
	require.Contains(t, b, "storage.delete.enabled")
}

// browser is a client of the pages that keeps cookies.
type browser struct{ registrytest.Client }

func (r *running) newBrowser(client http.Client) browser {
	jar, err := cookiejar.New(nil)
	require.NoError(r.t, err)
	client.Jar = jar
	return browser{registrytest.New(r.t, r.url).Via(&client).With("Accept", "text/html")}
}

func (b browser) open(path string) registrytest.Response { return b.Do("GET", path, nil) }

// submit sends a form, requires a status, and returns the page.
func (b browser) submit(status int, path string, form url.Values) string {
	return b.Expect(status, "POST", path, []byte(form.Encode()), "Content-Type", "application/x-www-form-urlencoded").Text()
}

func (b browser) signIn(name, password string) string {
	return b.submit(http.StatusOK, "/ui/login", url.Values{"name": {name}, "password": {password}})
}

// Users have the same permissions on the pages as with docker login, for as long as their
// credentials are valid.
func TestPeopleSignIn(t *testing.T) {
	t.Parallel()
	file := passwords(t, "alice", "bob")
	r := configFile{elliptics: oneGroup(t), audit: true, more: fmt.Sprintf(accessRules, file)}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "1")

	b := r.newBrowser(http.Client{})
	image := url.Values{"repository": {"shop/app"}, "tag": {"1"}}
	b.Expect(http.StatusNotFound, "GET", "/ui/repository/shop/app", nil)
	b.submit(http.StatusUnauthorized, "/ui/login", url.Values{"name": {"alice"}, "password": {secrettest.Password("bob")}})
	require.Contains(t, b.open("/ui/").Text(), "Sign in")
	b.signIn("bob", secrettest.Password("bob"))
	body := b.open("/ui/repository/shop/app").Text()
	require.Contains(t, body, "Sign out")
	require.NotContains(t, body, "Delete selected", "bob may only pull")
	b.submit(http.StatusForbidden, "/ui/delete", image)
	b.Expect(http.StatusUnauthorized, "GET", "/v2/shop/app/tags/list", nil) // The cookie counts for the pages alone.
	b.submit(http.StatusOK, "/ui/logout", nil)
	b.Expect(http.StatusNotFound, "GET", "/ui/repository/shop/app", nil)

	b.signIn("alice", secrettest.Password("alice"))
	b.submit(http.StatusOK, "/ui/delete", image)
	b.Expect(http.StatusNotFound, "GET", "/ui/image/shop/app:1", nil)
	b.submit(http.StatusOK, "/ui/undelete", image)
	b.Expect(http.StatusOK, "GET", "/ui/image/shop/app:1", nil)
	text := filetest.Read(t, r.audit)
	for _, action := range []string{"delete", "undelete"} {
		require.Contains(t, text, `"action":"`+action+`","user":"alice","client":"127.0.0.1","repository":"shop/app","tags":["1"]`)
	}

	require.Contains(t, text, `"action":"delete","denied":true,"user":"bob","client":"127.0.0.1","repository":"shop/app"`)

	filetest.Write(t, file, "")
	requireSoon(t, func() bool { return b.Status("GET", "/ui/repository/shop/app") == http.StatusNotFound }, "alice was removed and is still signed in")
}

// Users create and revoke their own tokens. Administrators see all tokens, create robot tokens, and
// read the audit log.
func TestTokensOnThePage(t *testing.T) {
	t.Parallel()
	r := configFile{
		elliptics: oneGroup(t), audit: true,
		more: fmt.Sprintf(accessRules, passwords(t, "alice", "bob", "root")) +
			"    - {name: operators, admin: [root]}\n",
	}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "1")
	signIn := func(name, password string) browser {
		b := r.newBrowser(http.Client{})
		require.Contains(t, b.signIn(name, password), "Sign out")
		return b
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
	body := alice.submit(http.StatusOK, "/ui/tokens/create", url.Values{"repositories": {"shop/**"}, "actions": {"pull"}, "days": {"7"}})
	secret := secretIn(body)
	require.Equal(t, http.StatusOK, pulls(secret))
	alice.submit(http.StatusForbidden, "/ui/tokens/create", url.Values{"robot": {"ci"}})
	body = alice.open("/ui/access").Text()
	require.NotContains(t, body, secret, "it is shown once")
	require.NotContains(t, body, "Audit log")
	_, id, _ := strings.Cut(body, `name="id" value="`)
	id, _, _ = strings.Cut(id, `"`)

	bob := signIn("bob", secrettest.Password("bob"))
	require.NotContains(t, bob.open("/ui/access").Text(), id)
	bob.submit(http.StatusNotFound, "/ui/tokens/revoke", url.Values{"id": {id}})
	byToken := signIn("alice", secret) // A token can neither create nor revoke a token.
	byToken.submit(http.StatusForbidden, "/ui/tokens/create", url.Values{"days": {"3650"}})
	byToken.submit(http.StatusForbidden, "/ui/tokens/revoke", url.Values{"id": {id}})

	root := signIn("root", secrettest.Password("root"))
	root.submit(http.StatusBadRequest, "/ui/tokens/create", url.Values{"robot": {"a b"}})
	body = root.submit(http.StatusOK, "/ui/tokens/create", url.Values{"robot": {"ci"}})
	require.Contains(t, body, "robot:ci")
	require.Contains(t, body, "Audit log")
	require.Contains(t, root.open("/ui/people").Text(), ">bob<")
	require.Contains(t, root.open("/ui/access?view=audit").Text(), "token create")
	root.submit(http.StatusOK, "/ui/tokens/revoke", url.Values{"id": {id}})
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
			c := ellipticstest.Start(t, 1, 2, 3)
			r := configFile{elliptics: onCluster(c, 1, 2, 3), audit: true, more: loginsOf(t, "alice") + rules}.start(t)
			pushImage(t, r.url, "alice", "secret/plan", "1")
			manages := func(limits *access.Limits) bool {
				_, secret := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}, Limits: limits}, 0)
				robot := anonymous(t).As("token", secret).With("Accept", "application/json")
				status := robot.Do("GET", r.url+"/ui/cluster", nil).StatusCode
				log := robot.Do("GET", r.url+"/ui/access", nil).Text()
				require.Equal(t, status == http.StatusOK, strings.Contains(log, `"audit"`), log)
				page := robot.Do("GET", r.url+"/ui/", nil, "Accept", "text/html").Text()
				require.Equal(t, status == http.StatusOK, strings.Contains(page, `href="/ui/status"`))
				robot.Expect(status, "GET", r.url+"/ui/status", nil)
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
