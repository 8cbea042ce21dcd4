package signin

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"html"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const keycloak = "https://keycloak.example.com/realms/acme"

// site is a registry with one issuer, and a browser that reaches both.
type site struct {
	issuer  *oidctest.Issuer
	tokens  *tokens.Store
	url     string
	browser *http.Client
	made    []access.Record // of new tokens
	logins  []access.Record
}

func newSite(t *testing.T) *site { return newSiteWithClaims(t, "preferred_username", nil) }

func newSiteWithClaims(t *testing.T, user string, required map[string][]string) *site {
	s := &site{issuer: oidctest.Start(t, keycloak)}
	s.issuer.Person = func() oidctest.Claims {
		return oidctest.Claims{"sub": "1", "preferred_username": "ann<b>", "groups": []string{"staff"}}
	}
	records, err := store.New(kvtest.NewMem(1, 2, 3), store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	s.tokens = tokens.New(records, tokens.Options{})
	issuers := oidc.New([]oidc.Issuer{
		{Name: "company", URL: keycloak, CAs: s.issuer.CAs, Audience: "registry", User: user, Claims: required, Groups: "groups", SignIn: true},
		{Name: "ci", URL: keycloak, CAs: s.issuer.CAs, Audience: "jobs"},
	}, oidc.Options{Dial: s.issuer.Dial})
	t.Cleanup(issuers.Close)

	var handler http.Handler
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.ServeHTTP(w, r) }))
	t.Cleanup(server.Close)
	s.url = server.URL
	host, err := url.Parse(server.URL)
	require.NoError(t, err)
	handler = New(Options{
		Issuers: issuers, Tokens: s.tokens, Host: host, Logger: slog.New(slog.DiscardHandler),
		Audit: func(_ *http.Request, r access.Record) {
			if r.Action == access.ActionLogin {
				s.logins = append(s.logins, r)
			} else {
				s.made = append(s.made, r)
			}
		},
		Identify: func(r *http.Request) (access.Identity, error) {
			user, password, _ := r.BasicAuth()
			for _, source := range []access.Source{s.tokens, issuers} {
				if id, err := source.Login(r.Context(), user, password); err == nil {
					return id, nil
				}
			}
			return access.Identity{}, &api.Refusal{Message: "wrong user or password", Header: http.Header{"Www-Authenticate": {"Basic"}}}
		},
	})

	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy, transport.TLSClientConfig.RootCAs = nil, s.issuer.CAs
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == host.Host {
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		return s.issuer.Dial(ctx, network, address)
	}
	t.Cleanup(transport.CloseIdleConnections)
	s.browser = &http.Client{Jar: jar, Transport: transport, Timeout: time.Minute}
	return s
}

func (s *site) get(t *testing.T, address string, header ...string) (status int, body string, r registrytest.Response) {
	t.Helper()
	resp := registrytest.New(t, s.url).Via(s.browser).Do(http.MethodGet, address, nil, header...)
	return resp.StatusCode, resp.Text(), resp
}

var secret = regexp.MustCompile(`ellreg_[A-Z2-7]{33}`)

// A user signs in with the provider and receives a working password.
func TestSignIn(t *testing.T) {
	s := newSite(t)
	status, body, resp := s.get(t, s.url+"/login")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, `href="`+s.url+`/login/with/company"`)
	require.NotContains(t, body, "with ci", "the issuer for CI jobs is not offered for sign-in")
	require.Contains(t, resp.Header.Get("Content-Security-Policy"), "default-src 'none'")

	status, body, resp = s.get(t, s.url+"/login/with/company")
	require.Equal(t, http.StatusOK, status, body)
	require.Equal(t, "/login/callback/company", resp.Request.URL.Path)
	require.Equal(t, "no-store", resp.Header.Get("Cache-Control"))
	require.Contains(t, body, "company:ann&lt;b&gt;")
	require.NotContains(t, body, "<b>")
	require.Contains(t, body, "these groups: <code>group:company:staff</code>.")
	password := secret.FindString(body)
	id, err := s.tokens.Login(t.Context(), "ann", password)
	require.NoError(t, err)
	require.Equal(t, "company:ann<b>", id.Name)
	require.Equal(t, []string{"company:staff"}, id.Groups)
	require.WithinDuration(t, time.Now().Add(tokens.SignInLifetime), id.Expires, time.Minute)
	require.Len(t, s.made, 1)

	status, body, _ = s.get(t, resp.Request.URL.String())
	require.Equal(t, http.StatusForbidden, status, "the code counts once")
	require.Empty(t, secret.FindString(body))
}

// A person who takes over another person's user name does not inherit that person's tokens.
func TestNameChangesHands(t *testing.T) {
	s := newSite(t)
	signIn := func(subject string) string {
		s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": subject, "preferred_username": "ann"} }
		_, body, _ := s.get(t, s.url+"/login/with/company")
		return secret.FindString(body)
	}
	first := signIn("1")
	require.NotEmpty(t, first)
	second := signIn("2")
	_, err := s.tokens.Login(t.Context(), "", first)
	require.ErrorIs(t, err, access.ErrRefused)
	_, err = s.tokens.Login(t.Context(), "", second)
	require.NoError(t, err)
}

// Dex omits the claim unless the registry requests the scope "groups".
func TestSignInWithoutGroupsSaysSo(t *testing.T) {
	s := newSite(t)
	s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "1", "preferred_username": "ann"} }
	s.issuer.Info = oidctest.Claims{"sub": "1"}
	_, body, _ := s.get(t, s.url+"/login/with/company")
	require.Contains(t, body, "brought no groups; the token lacks the groups claim")
}

// Some issuers provide the user name and groups only through the user info endpoint.
func TestUserInfo(t *testing.T) {
	s := newSite(t)
	s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "1"} }
	s.issuer.Info = oidctest.Claims{"sub": "1", "preferred_username": "ann", "groups": []string{"staff"}}
	_, body, _ := s.get(t, s.url+"/login/with/company")
	id, err := s.tokens.Login(t.Context(), "", secret.FindString(body))
	require.NoError(t, err, body)
	require.Equal(t, "company:ann", id.Name)
	require.Equal(t, []string{"company:staff"}, id.Groups)

	s.issuer.Info["sub"] = "2"
	status, body, _ := s.get(t, s.url+"/login/with/company")
	require.Equal(t, http.StatusForbidden, status)
	require.Empty(t, secret.FindString(body))
}

// Okta puts the address into the ID token, but its verification only into the user info.
func TestEmailVerifiedByUserInfo(t *testing.T) {
	s := newSiteWithClaims(t, "email", nil)
	s.issuer.Person = func() oidctest.Claims {
		return oidctest.Claims{"sub": "1", "email": "ann@example.com", "groups": []string{"staff"}}
	}
	for _, c := range []struct {
		info   oidctest.Claims
		status int
	}{
		{oidctest.Claims{"sub": "1", "email": "ann@example.com", "email_verified": true}, http.StatusOK},
		{oidctest.Claims{"sub": "1", "email": "ann@example.com", "email_verified": false}, http.StatusForbidden},
		{oidctest.Claims{"sub": "1", "email": "eve@example.com", "email_verified": true}, http.StatusForbidden},
		{oidctest.Claims{"sub": "1", "email_verified": true}, http.StatusForbidden},
	} {
		s.issuer.Info = c.info
		status, _, _ := s.get(t, s.url+"/login/with/company")
		require.Equal(t, c.status, status, c.info)
	}
}

// A sign-in cannot be completed if it was started in another browser, from another page, or with
// another issuer.
func TestForeignSignIns(t *testing.T) {
	s := newSite(t)
	stop := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	follow := s.browser.CheckRedirect
	begin := func() *url.URL {
		s.browser.CheckRedirect = stop
		defer func() { s.browser.CheckRedirect = follow }()
		_, _, resp := s.get(t, s.url+"/login/with/company")
		require.Equal(t, http.StatusFound, resp.StatusCode)
		c := resp.Cookies()[0]
		require.True(t, c.HttpOnly)
		require.Equal(t, http.SameSiteLaxMode, c.SameSite)
		_, _, resp = s.get(t, resp.Header.Get("Location"))
		back, err := resp.Location()
		require.NoError(t, err)
		return back
	}
	refused := func(address, why string) {
		t.Helper()
		status, body, _ := s.get(t, address)
		require.Equal(t, http.StatusForbidden, status, why)
		require.Contains(t, body, "The issuer did not confirm", why)
		require.Empty(t, secret.FindString(body), why)
	}
	jar := s.browser.Jar
	back := begin()
	s.browser.Jar, _ = cookiejar.New(nil)
	refused(back.String(), "the link was sent to another user")
	begin()
	refused(back.String(), "who has begun a sign-in as well")
	s.browser.Jar = jar

	back = begin()
	query := back.Query()
	query.Set("state", "x")
	back.RawQuery = query.Encode()
	refused(back.String(), "another state")

	back = begin()
	back.Path = "/login/callback/ci"
	refused(back.String(), "another issuer")

	back = begin()
	back.RawQuery = url.Values{"error": {"access_denied"}, "error_description": {"<script>"}, "state": back.Query()["state"]}.Encode()
	refused(back.String(), "the issuer refuses")

	s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"preferred_username": "ann", "nonce": "another"} }
	refused(s.url+"/login/with/company", "a token of another sign-in")
	require.Empty(t, s.made)

	s.browser.CheckRedirect = stop
	_, _, resp := s.get(t, s.url+"/login/with/company", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, http.StatusOK, resp.StatusCode, "a page from elsewhere begins nothing")

	for path, want := range map[string]int{"/login/with/ci": http.StatusNotFound, "/login/with/none": http.StatusNotFound, "/login/x": http.StatusNotFound} {
		status, _, _ := s.get(t, s.url+path)
		require.Equal(t, want, status, path)
	}
	s.issuer.SetDown(true)
	status, _, _ := s.get(t, s.url+"/login/with/company")
	require.Equal(t, http.StatusFound, status, "its addresses are known")
}

// A CI job exchanges its token for a registry token, which lasts an hour and cannot be exchanged
// again.
func TestExchange(t *testing.T) {
	s := newSite(t)
	post := func(body, accept string) (*http.Response, string) {
		resp := registrytest.New(t, s.url).Via(s.browser).Do(http.MethodPost, "/login/exchange", []byte(body), "Accept", accept)
		return resp.Response, resp.Text()
	}
	job := s.issuer.Token(oidctest.Claims{"iss": keycloak, "aud": "jobs", "sub": "build", "exp": time.Now().Add(time.Minute).Unix()})
	resp, body := post(job+"\n", "*/*")
	require.Equal(t, http.StatusOK, resp.StatusCode, body)
	require.Equal(t, secret.FindString(body)+"\n", body)
	id, err := s.tokens.Login(t.Context(), "", strings.TrimSpace(body))
	require.NoError(t, err)
	require.Equal(t, "ci:build", id.Name)
	require.WithinDuration(t, time.Now().Add(time.Hour), id.Expires, time.Minute)

	resp, err = s.browser.Post(s.url+"/login/exchange?actions=pull", "text/plain", strings.NewReader(job))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusBadRequest, resp.StatusCode)

	_, document := post(job, "application/json")
	var answer struct{ Token, User, Expires string }
	require.NoError(t, json.Unmarshal([]byte(document), &answer))
	require.Equal(t, "ci:build", answer.User)

	for want, password := range map[int]string{
		http.StatusForbidden:             body, // an exchanged token cannot be renewed
		http.StatusUnauthorized:          "wrong",
		http.StatusRequestEntityTooLarge: strings.Repeat("x", 1<<20),
	} {
		resp, answer := post(password, "*/*")
		require.Equal(t, want, resp.StatusCode, answer)
		require.Empty(t, secret.FindString(answer))
	}
	require.Len(t, s.made, 2)
	status, _, _ := s.get(t, s.url+"/login/exchange")
	require.Equal(t, http.StatusMethodNotAllowed, status)
}

// signInWith signs in to get a token, and returns the status and the page's text.
func (s *site) signInWith(t *testing.T, claims oidctest.Claims) (int, string) {
	t.Helper()
	s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "1", "preferred_username": "ann"}.With(claims) }
	status, body, _ := s.get(t, s.url+"/login/with/company")
	return status, html.UnescapeString(body)
}

func TestSignInsAreAuditedWithTheirChanges(t *testing.T) {
	s := newSite(t)
	for _, groups := range [][]string{{"staff", "leads", "staff"}, {"leads", "staff"}, {"staff", "bank"}} {
		s.signInWith(t, oidctest.Claims{"groups": groups})
	}
	login := func(added, removed []string) access.Record {
		return access.Record{Action: access.ActionLogin, User: "company:ann", Credential: access.PersonOf(keycloak, "1"), GroupsAdded: added, GroupsRemoved: removed}
	}
	require.Equal(t, []access.Record{
		login([]string{"company:leads", "company:staff"}, nil), login(nil, nil), login([]string{"company:bank"}, []string{"company:leads"}),
	}, s.logins)
}

func TestSignInWithManyGroups(t *testing.T) {
	s := newSite(t)
	var groups []string
	for i := range 1000 {
		groups = append(groups, fmt.Sprintf("00000000-0000-4000-8000-%012d", i))
	}
	status, body := s.signInWith(t, oidctest.Claims{"groups": groups})
	require.Equal(t, http.StatusOK, status)
	id, err := s.tokens.Login(t.Context(), "", secret.FindString(body))
	require.NoError(t, err)
	require.Len(t, id.Groups, 1000)

	for range 4000 {
		groups = append(groups, rand.Text())
	}
	status, body = s.signInWith(t, oidctest.Claims{"groups": groups})
	require.Equal(t, http.StatusForbidden, status)
	require.Contains(t, body, "cannot be stored, because you have too many groups")
	require.Equal(t, "failed", s.logins[1].Reason)
}

func TestFailedSignInSaysWhatToCorrect(t *testing.T) {
	s := newSiteWithClaims(t, "email", map[string][]string{"azp": {"wanted-s3cr3t"}})
	valid := oidctest.Claims{"azp": "wanted-s3cr3t", "email": "s3cr3t@example.com", "email_verified": true}
	for _, c := range []struct {
		claims     oidctest.Claims
		cause, key string
	}{
		{oidctest.Claims{"azp": nil}, `has not sent the claim "azp"`, "claims"},
		{oidctest.Claims{"azp": "s3cr3t"}, `has sent the claim "azp" with a value`, "claims"},
		{oidctest.Claims{"email": nil}, `has not sent the claim "email"`, "user"},
		{oidctest.Claims{"email_verified": nil}, `has not sent the claim "email_verified"`, "user"},
		{oidctest.Claims{"email_verified": false}, `has sent the claim "email_verified" with a value`, "user"},
		{oidctest.Claims{"aud": "s3cr3t"}, `has sent the claim "aud" with a value`, "audience"},
		{oidctest.Claims{"iss": "https://s3cr3t.example.com"}, `has sent the claim "iss" with a value`, "issuer"},
	} {
		status, body := s.signInWith(t, valid.With(c.claims))
		require.Equal(t, http.StatusForbidden, status, c.cause)
		require.Contains(t, body, c.cause)
		require.Contains(t, body, fmt.Sprintf("%q in auth.oidc", c.key))
		require.NotContains(t, body, "s3cr3t")
	}
	s.issuer.ClientSecret = "s3cr3t"
	_, body := s.signInWith(t, valid)
	require.Contains(t, body, `"clientsecret" in auth.oidc`)
	require.Empty(t, s.made)
}

func TestFailedSignInIsOfferedAgainForTheSamePurpose(t *testing.T) {
	s := newSite(t)
	button := regexp.MustCompile(`class="button main" href="([^"]*)"`)
	offered := func(path string, header ...string) string {
		_, body, _ := s.get(t, s.url+path, header...)
		return strings.TrimPrefix(html.UnescapeString(button.FindStringSubmatch(body)[1]), s.url)
	}
	s.issuer.Person = func() oidctest.Claims {
		return oidctest.Claims{"sub": "1", "preferred_username": strings.Repeat("a", 1000)}
	}
	const pages = "/login/with/company?next=%2Fui%2Fspace&pages="
	require.Equal(t, pages, offered(pages))
	require.Equal(t, pages, offered(pages, "Sec-Fetch-Site", "cross-site"))
	require.Equal(t, "/login/with/company", offered("/login/with/company"))
	require.Contains(t, offered("/login/callback/company"), "pages", "after the cookie has expired")

	s.issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "1", "preferred_username": "ann"} }
	_, _, resp := s.get(t, s.url+pages)
	require.Equal(t, "/ui/space", resp.Request.URL.Path)
	require.Empty(t, s.made)
}

func TestDisplacedTokenIsAuditedAndAnnounced(t *testing.T) {
	s := newSite(t)
	_, body := s.signInWith(t, nil)
	require.NotContains(t, body, "revoked.")
	oldest := s.made[0].Credential
	for range tokens.MaxPersonal - 1 {
		_, _, err := s.tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "company:ann"}, SignIn: true})
		require.NoError(t, err)
	}
	_, body = s.signInWith(t, nil)
	require.Contains(t, body, "You can have 50 tokens, so your oldest token was revoked.")
	require.Equal(t, access.Record{
		Action: access.ActionTokenRevoke, User: "company:ann", For: "company:ann", Credential: oldest, Reason: "a sign-in keeps only the newest 50 tokens",
	}, s.made[2])
}
